import type { Subscription } from "rxjs";
import { GapTracker, type RunRecord } from "../../../lib/cli/check/events.js";
import { tailEvents, type TailItem } from "../../../lib/cli/event-tail.js";
import type { EventType, RaftEvent } from "../../../lib/core/events.js";
import type { ChaosMember } from "./cluster.js";

/** Events that are checked. The others are only counted. */
const READ: ReadonlySet<string> = new Set<EventType>([
  "LeadershipAcquired",
  "LeadershipLost",
  "NodeStopped",
  "MessageRejected",
]);

/** A message that a node rejected because of a wrong checksum. */
export interface NoticedDamage {
  readonly from: string;
  readonly to: string;
}

/**
 * Follows the events of every node across restarts. Checks that no event is missing, and that the events about
 * leadership are consistent.
 */
export class EventWatch {
  readonly #trackers = new Map<string, GapTracker>();
  readonly #tails = new Map<string, Subscription>();
  readonly #leadership = new LeadershipWatch();
  readonly #counts = new Map<string, number>();
  readonly #noticedDamage: NoticedDamage[] = [];

  follow(member: ChaosMember): void {
    const tracker = new GapTracker(member.id);
    this.#trackers.set(member.id, tracker);
    const tail = tailEvents(member.url, "since=start").subscribe((item) => this.#accept(tracker, item));
    this.#tails.set(member.id, tail);
  }

  /** Stops following a node that was removed. */
  unfollow(id: string): void {
    this.#tails.get(id)?.unsubscribe();
    this.#tails.delete(id);
  }

  /** The number of received events of this kind. */
  count(type: EventType): number {
    return this.#counts.get(type) ?? 0;
  }

  /** Messages that were rejected because of a wrong checksum, in the order of their events. */
  get noticedDamage(): readonly NoticedDamage[] {
    return this.#noticedDamage;
  }

  get received(): number {
    return [...this.#trackers.values()].reduce((sum, { received }) => sum + received, 0);
  }

  get runs(): number {
    return [...this.#trackers.values()].reduce((sum, { runs }) => sum + runs.length, 0);
  }

  /** Terms that had a leader. */
  get terms(): number {
    return this.#leadership.terms;
  }

  latest(id: string): RunRecord | null {
    return this.#trackers.get(id)?.latest ?? null;
  }

  get gaps(): readonly string[] {
    return [...this.#trackers.values()].flatMap(({ problems }) => problems);
  }

  get problems(): readonly string[] {
    return [...this.gaps, ...this.#leadership.problems];
  }

  close(): void {
    for (const tail of this.#tails.values()) tail.unsubscribe();
  }

  #accept(tracker: GapTracker, item: TailItem): void {
    tracker.accept(item);
    this.#counts.set(item.type, (this.#counts.get(item.type) ?? 0) + 1);
    if (READ.has(item.type)) this.#read(item as RaftEvent);
  }

  #read(event: RaftEvent): void {
    if (event.type !== "MessageRejected") this.#leadership.accept(event);
    else if (event.reason.includes("checksum") && event.from !== null)
      this.#noticedDamage.push({ from: event.from, to: event.nodeId });
  }
}

/**
 * Checks the events about leadership: a term has at most one leader, and a node loses leadership exactly once after it
 * has gained it.
 */
export class LeadershipWatch {
  readonly problems: string[] = [];
  /** The leader of each term. */
  readonly #leaders = new Map<number, string>();
  /** The runs of nodes that lead at the moment, according to their events. */
  readonly #leading = new Set<string>();

  /** The number of terms that had a leader. */
  get terms(): number {
    return this.#leaders.size;
  }

  /** Checks the next event of a node's stream. */
  accept(event: RaftEvent): void {
    const { nodeId, runId, term } = event;
    const run = `${nodeId} ${runId}`;
    const where = `node ${nodeId}, run ${runId}, event ${event.seq}`;
    switch (event.type) {
      case "LeadershipAcquired": {
        if (this.#leading.has(run)) this.problems.push(`${where}: acquired leadership, but had it already`);
        this.#leading.add(run);
        const other = this.#leaders.get(term) ?? run;
        if (other !== run) this.problems.push(`${where}: leads term ${term}, but ${other} led it already`);
        this.#leaders.set(term, run);
        return;
      }
      case "LeadershipLost":
        if (!this.#leading.delete(run)) this.problems.push(`${where}: lost leadership, but had none`);
        return;
      case "NodeStopped":
        if (this.#leading.has(run)) this.problems.push(`${where}: stopped without a LeadershipLost event`);
        return;
      default:
        return;
    }
  }
}
