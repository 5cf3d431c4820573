import { concat, map, type Observable, Subscription } from "rxjs";
import { describeEvent, type EventType, ofType, type RaftEvent } from "../lib/index.js";

/** What the pipe emits. */
export type Line = RaftEvent & { readonly text: string };

export const MAX_LINES = 100;
const FIRST_KINDS: readonly EventType[] = ["NewLeader", "ElectionStarted", "ProposalsCommitted"];

/** The RxJS pipe that the page shows: its code, and what it has emitted. It lives as long as its cluster. */
export class Pipe {
  /** The arguments of `ofType`. Without any, the pipe has no `ofType`. */
  kinds: readonly EventType[] = [];
  /** The events of all kinds, oldest first. A story stands still after each step, so a new pipe needs the past. */
  #past: RaftEvent[] = [];
  /** Oldest first. */
  #lines: Line[] = [];
  #subscription = Subscription.EMPTY;

  /** @param capacity how many of the newest events are kept without gaps, for the time slider. */
  constructor(
    private readonly events: Observable<RaftEvent>,
    private readonly capacity = 30_000,
  ) {
    events.subscribe((event) => {
      this.#past.push(event);
      this.#past = this.#thinned(this.#past);
    });
    this.choose(FIRST_KINDS);
  }

  get newest(): Line | undefined {
    return this.#lines.at(-1);
  }

  /** The newest lines that had been emitted at `timeMs`, newest first. */
  linesAt(timeMs: number): Line[] {
    const end = this.#lines.findLastIndex(({ wallTime }) => wallTime <= timeMs) + 1;
    return this.#lines.slice(Math.max(0, end - MAX_LINES), end).reverse();
  }

  /** Replaces the pipe by one for these kinds, which begins with the past events. */
  choose(kinds: readonly EventType[]): void {
    const [first, ...others] = kinds;
    const show = (line: Line): void => {
      this.#lines.push(line);
      this.#lines = this.#thinned(this.#lines);
    };
    this.kinds = kinds;
    this.#lines = [];
    this.#subscription.unsubscribe();
    const events = concat(this.#past, this.events);
    this.#subscription = (first === undefined ? events : events.pipe(ofType(first, ...others)))
      .pipe(map((e): Line => ({ ...e, text: describeEvent(e) })))
      .subscribe(show);
  }

  /** The pipe of `choose`, as text. A test runs this text, and compares what the two emit. */
  get code(): string {
    const names = this.kinds.map((kind) => `"${kind}"`).join(", ");
    return [
      "events.pipe( // of all nodes",
      names === "" ? "  // no ofType: every kind passes" : `  ofType(${names}),`,
      "  map((e) => ({ ...e, text: describeEvent(e) })),",
      ").subscribe(show);",
    ].join("\n");
  }

  /** Drops old events from a long list. The newest of each kind stay, so routine events don't push out an election. */
  #thinned<T extends RaftEvent>(list: T[]): T[] {
    if (list.length < 2 * this.capacity) return list;
    const counts = new Map<EventType, number>();
    const kept: T[] = [];
    for (const event of list.toReversed()) {
      const newer = counts.get(event.type) ?? 0;
      if (kept.length < this.capacity || newer < MAX_LINES) kept.push(event);
      counts.set(event.type, newer + 1);
    }
    return kept.reverse();
  }
}
