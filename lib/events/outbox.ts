import type { Clock } from "../base/ports.js";
import type { ApplicationEventBodies } from "../core/application-events.js";
import type { EventBodies, EventType } from "../core/events.js";

/** An event of the application, before the stream has given it its term. */
export type Report<K extends EventType = keyof ApplicationEventBodies> = {
  [T in K]: { readonly type: T } & EventBodies[T];
}[K];

/** Keeps an event below the 4 MB that a watch takes, however long its names are. */
export const MAX_CHANGES = 500;
const GATHER_MS = 50;

/** What `gather` merges: it joins the lists and adds the counts. The other fields are totals, of which the last counts. */
interface Gathered {
  readonly subject?: string;
  readonly reason?: string | null;
  changes?: unknown[];
  count?: number;
}

/**
 * Takes what a process has to say of itself, and publishes it in order. No listener runs during `report` or `gather`, so
 * they may be called in the middle of anything.
 */
export class Outbox {
  readonly #due: Report<EventType>[] = [];
  readonly #gathered = new Map<string, Gathered>();
  #cancelTimer: (() => void) | null = null;

  constructor(
    private readonly clock: Pick<Clock, "schedule">,
    private readonly publish: (events: readonly Report<EventType>[]) => void,
    private readonly stream: { readonly isPublishing: boolean; readonly isOpen: boolean },
  ) {}

  /** Publishes the event in a microtask, after all that was gathered before it. */
  report(event: Report<EventType>): void {
    this.#release();
    this.#due.push(event);
  }

  /** For a kind that may come often. Those of 50 ms become one event for each subject or reason. Takes over `event`. */
  gather(
    event: Report<"OwnLocksChanged" | "StreamsChanged" | "RequestsDenied" | "ErrorReported" | "WritesShed">,
  ): void {
    if (!this.stream.isOpen) return;
    const next = event as Gathered;
    const key = event.type + (next.subject ?? next.reason ?? "");
    const { changes, count } = this.#gathered.get(key) ?? {};
    changes?.push(...(next.changes ?? []));
    if (changes) next.changes = changes;
    if (count) next.count = count + (next.count ?? 0);
    this.#gathered.set(key, next);
    this.#cancelTimer ??= this.clock.schedule(GATHER_MS, () => this.flush());
    if (changes?.length === MAX_CHANGES) this.#release();
  }

  /** Publishes everything now, unless a listener is running. */
  flush(): void {
    this.#release();
    this.#publishDue();
  }

  #release(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = null;
    if (this.#due.length === 0) void Promise.resolve().then(() => this.#publishDue());
    this.#due.push(...(this.#gathered.values() as Iterable<Report>));
    this.#gathered.clear();
  }

  #publishDue(): void {
    if (!this.stream.isPublishing) this.publish(this.#due.splice(0));
  }
}
