import {
  describeEvent,
  initialMetrics,
  isEventType,
  type NodeId,
  type RaftEvent,
  type RaftMetrics,
  reduceMetrics,
  type Severity,
  severityOf,
  type StreamItem,
} from "../index.js";
import { hasItemShape, isMetrics, MAX_NODES } from "./shapes.js";
import { count, duration, messageOf } from "./words.js";

/** A place in the history. `order` tells apart the items of the same millisecond. */
export interface Moment {
  readonly timeMs: number;
  readonly order: number;
}

/** A change of the page's own connection to a node. A killed node emits no last event, so these are history too. */
export type Link =
  | { readonly type: "Connected"; readonly clockOffsetMs: number }
  | { readonly type: "Disconnected"; readonly reason: string };

export type Item = StreamItem | Link;

/** An item at its place in the history. Only `History` changes the fields. */
export interface Fact extends Moment {
  timeMs: number;
  readonly node: NodeId;
  readonly item: Item;
  readonly severity: Severity;
  /** True if the item may change a role or belong to an incident. */
  isChange: boolean;
  /** The node's metrics after this item, if the fact is a checkpoint. */
  metrics: RaftMetrics | undefined;
  /** The estimated size in memory. */
  bytes: number;
}

/** The history of one node, through all of its runs. */
interface Track {
  /** Sorted, and without links. The first fact is a checkpoint. */
  facts: Fact[];
  metrics: RaftMetrics;
  sinceCheckpoint: number;
  link: Link["type"] | undefined;
  clockOffsetMs: number;
  lastEvent: RaftEvent | undefined;
  /** The time at which each kind of event last counted as a change. */
  readonly changedMs: Map<string, number>;
}

const CHECKPOINT_EVERY = 1000;
export const MAX_ITEM_CHARACTERS = 256 * 1024;
/** A smaller offset is mostly an error of its measurement. Correcting it would put effects before their causes. */
const MIN_OFFSET_MS = 50;
/** The page names offsets and jumps of clocks above this size. */
const CLOCK_PROBLEM_MS = 1000;
/** These kinds can come by the thousand. Only one event of each kind a second counts as a change. */
const FLOODS: ReadonlySet<string> = new Set([
  "MessageRejected",
  "SubscriberFailed",
  "SessionExpired",
  "MembershipRejected",
  "TransferRejected",
]);
/** These kinds count as changes although their severity is `debug`. */
const QUIET_CHANGES: ReadonlySet<string> = new Set(["CurrentState", "Connected", "TermAdvanced", "MembershipAppended"]);

/**
 * The events of all nodes on the page's clock, and each node's metrics at any moment.
 *
 * Checkpoints keep the folded metrics after each change, each second and each 1,000 events. So a jump folds few events.
 * A full history first drops the oldest events between its checkpoints. Elections and charts thus outlast a heavy load.
 */
export class History {
  /** The problems that the data has shown, each under a key. */
  readonly problems = new Map<string, string>();
  /** Only checkpoints are left of the time before this; null if nothing was dropped. */
  thinnedUntilMs: number | null = null;
  /** The number of broken items. */
  skipped = 0;
  readonly #tracks = new Map<NodeId, Track>();
  #facts: Fact[] = [];
  #changes: readonly Fact[] = [];
  /** Facts that are not yet sorted into `#facts`. */
  #arrived: Fact[] = [];
  #hasMovedFacts = false;
  #bytes = 0;
  #order = 0;

  constructor(private readonly maxBytes = 96 * 1024 * 1024) {}

  get nodes(): NodeId[] {
    return [...this.#tracks.keys()].sort();
  }

  /** All facts, oldest first. */
  get facts(): readonly Fact[] {
    this.#sort();
    return this.#facts;
  }

  /** The facts with `isChange`. The array is replaced when its content changes. */
  get changes(): readonly Fact[] {
    this.#sort();
    return this.#changes;
  }

  /**
   * Adds the next item of a node. Ignores a repeated item. Skips a broken item, and names it in `problems`.
   * @param nowMs the page's time; null if the item comes from a file.
   * @param saved the time and the checkpoint that a recording has for the item.
   */
  add(node: NodeId, item: Item, nowMs: number | null, saved?: Pick<Fact, "timeMs" | "metrics">): void {
    try {
      if (!hasItemShape(item)) throw new Error("it is not an event of rxraft");
      const { length } = JSON.stringify(item);
      if (length > MAX_ITEM_CHARACTERS) throw new Error("it is too large");
      const track = this.#trackOf(node);
      if (isRepeated(track, item)) return;
      const metrics = checkedFold(track.metrics, item);
      if (saved?.metrics === undefined) this.#nameGap(node, track, item);
      if (isEvent(item) && !isEventType(item.type)) this.#nameUnknownKind(item.type);
      if (item.type === "Connected") this.#setClock(node, track, item.clockOffsetMs);
      const ownTimeMs = saved?.timeMs ?? (isEvent(item) ? this.#timeOf(track, item, nowMs) : (nowMs ?? this.#latestMs));
      const timeMs = Math.max(ownTimeMs, track.facts.at(-1)?.timeMs ?? 0);
      const severity = severityOfItem(item);
      const isChange = QUIET_CHANGES.has(item.type) || (severity !== "debug" && admitChange(track, item, timeMs));
      const fact: Fact = {
        timeMs,
        order: this.#order++,
        node,
        item,
        severity,
        isChange,
        metrics: undefined,
        bytes: 150 + 1.5 * length,
      };
      this.#arrived.push(fact);
      this.#bytes += fact.bytes;
      if (isLink(item)) track.link = item.type;
      else this.#append(track, fact, saved?.metrics ?? metrics, saved?.metrics !== undefined);
    } catch (error) {
      this.skip(`an item of ${node}`, error);
    }
    if (this.#bytes > this.maxBytes) this.#shrink();
  }

  /** Names a broken piece of input in `problems`. */
  skip(what: string, error: unknown): void {
    this.skipped += 1;
    this.problems.set(
      "broken",
      `Skipped ${count(this.skipped, "broken item")}, so the page may be incomplete. The latest was ${what}: ${messageOf(error)}.`,
    );
  }

  /** The last known metrics of each node that has a history at this moment. */
  metricsAt(moment: Moment): Map<NodeId, RaftMetrics> {
    const result = new Map<NodeId, RaftMetrics>();
    for (const [node, { facts, metrics: latest }] of this.#tracks) {
      const end = countThrough(facts, moment);
      let start = end - 1;
      while (end < facts.length && start > 0 && facts[start]?.metrics === undefined) start -= 1;
      const checkpoint = end > 0 && end === facts.length ? latest : facts[start]?.metrics;
      if (checkpoint === undefined) continue;
      result.set(
        node,
        facts.slice(start + 1, end).reduce((metrics, { item }) => fold(metrics, item), checkpoint),
      );
    }
    return result;
  }

  /** True if this run of the node has an event after `moment`, which proves that the run was alive at `moment`. */
  continuesAfter(node: NodeId, runId: string, moment: Moment): boolean {
    const facts = this.#tracks.get(node)?.facts ?? [];
    const next = facts[countThrough(facts, moment)];
    return next !== undefined && (isEvent(next.item) ? next.item : next.metrics)?.runId === runId;
  }

  get #latestMs(): number {
    return (this.#arrived.at(-1) ?? this.#facts.at(-1))?.timeMs ?? 0;
  }

  #trackOf(node: NodeId): Track {
    let track = this.#tracks.get(node);
    if (track !== undefined) return track;
    if (this.#tracks.size >= MAX_NODES) throw new Error(`the page shows at most ${MAX_NODES} nodes`);
    track = {
      facts: [],
      metrics: initialMetrics(node),
      sinceCheckpoint: 0,
      link: undefined,
      clockOffsetMs: 0,
      lastEvent: undefined,
      changedMs: new Map(),
    };
    this.#tracks.set(node, track);
    return track;
  }

  #nameGap(node: NodeId, { metrics }: Track, item: Item): void {
    if (item.type === "CurrentState") this.problems.delete(`gap ${node}`);
    if (isEvent(item) && item.seq > (item.runId === metrics.runId ? metrics.seq : 0) + 1)
      this.problems.set(`gap ${node}`, `Some events of ${node} are missing, so its role and numbers may be wrong.`);
  }

  #nameUnknownKind(type: string): void {
    this.problems.set(
      "unknown",
      `Some events are of an unknown kind, such as ${type}. They may come from a newer rxraft. The timeline lists them under "Everything".`,
    );
  }

  #setClock(node: NodeId, track: Track, offsetMs: number): void {
    const sizeMs = Math.abs(offsetMs);
    track.clockOffsetMs = sizeMs < MIN_OFFSET_MS ? 0 : offsetMs;
    const text = `The clock of ${node} is ${duration(sizeMs)} ${offsetMs > 0 ? "ahead of" : "behind"} the page's clock. The page corrects its times.`;
    if (sizeMs > CLOCK_PROBLEM_MS) this.problems.set(`clock ${node}`, text);
    else this.problems.delete(`clock ${node}`);
  }

  /** Returns the time of an event on the page's clock. Moves earlier facts if the event shows that they are misplaced. */
  #timeOf(track: Track, event: RaftEvent, nowMs: number | null): number {
    const { lastEvent: last, facts } = track;
    track.lastEvent = event;
    let timeMs = event.wallTime - track.clockOffsetMs;
    const jumpMs = last?.runId === event.runId ? event.wallTime - last.wallTime - (event.at - last.at) : 0;
    if (Math.abs(jumpMs) > CLOCK_PROBLEM_MS) {
      const { nodeId } = event;
      this.problems.set(
        `jump ${nodeId}`,
        `The clock of ${nodeId} jumped ${jumpMs > 0 ? "forward" : "back"} by ${duration(Math.abs(jumpMs))}. Its events keep their order, but their times may be off.`,
      );
      if (nowMs === null || Math.abs(timeMs - jumpMs - nowMs) < CLOCK_PROBLEM_MS) {
        // The jump came after the offset was measured.
        track.clockOffsetMs += jumpMs;
        timeMs -= jumpMs;
      } else if (timeMs < (facts.at(-1)?.timeMs ?? 0)) {
        for (const fact of facts) this.#move(fact, fact.timeMs + jumpMs);
      }
    }
    // `CurrentState` and `EventsMissed` have no time. They belong just before the next event.
    const index = facts.findLastIndex(({ item }) => isEvent(item));
    timeMs = Math.max(timeMs, facts[index]?.timeMs ?? 0);
    for (const fact of facts.slice(index + 1)) if (fact.timeMs > timeMs || nowMs === null) this.#move(fact, timeMs);
    return timeMs;
  }

  #move(fact: Fact, timeMs: number): void {
    fact.timeMs = timeMs;
    this.#hasMovedFacts = true;
  }

  #append(track: Track, fact: Fact, metrics: RaftMetrics, isSaved: boolean): void {
    const last = track.facts.at(-1);
    if (last !== undefined && Math.ceil(last.timeMs / 1000) < Math.ceil(fact.timeMs / 1000)) this.#checkpoint(track);
    track.facts.push(fact);
    track.metrics = metrics;
    track.sinceCheckpoint += 1;
    if (isSaved || last === undefined || fact.isChange || track.sinceCheckpoint >= CHECKPOINT_EVERY)
      this.#checkpoint(track);
    // A node's first event always counts as a change, because it shows that the node exists.
    if (last === undefined) fact.isChange = true;
  }

  /** Makes the newest fact of a track a checkpoint. */
  #checkpoint(track: Track): void {
    const fact = track.facts.at(-1);
    if (fact === undefined || fact.metrics !== undefined) return;
    const { length } = JSON.stringify(track.metrics);
    fact.metrics = track.metrics;
    fact.bytes += length;
    this.#bytes += length;
    track.sinceCheckpoint = 0;
  }

  /** New facts belong near the end, so only the end is sorted again. */
  #sort(): void {
    const arrived = this.#arrived.sort(compare);
    const [oldest] = arrived;
    if (oldest === undefined) return;
    const tail = this.#facts.splice(this.#hasMovedFacts ? 0 : countThrough(this.#facts, oldest));
    for (const fact of tail.concat(arrived).sort(compare)) this.#facts.push(fact);
    const changes = arrived.filter((fact) => fact.isChange);
    if (changes.length > 0 || this.#hasMovedFacts) this.#changes = this.#changes.concat(changes).sort(compare);
    this.#arrived = [];
    this.#hasMovedFacts = false;
  }

  /** Frees a fifth of the space. Old checkpoints and links may keep a quarter of it. */
  #shrink(): void {
    for (const track of this.#tracks.values()) this.#checkpoint(track);
    const { facts } = this;
    const kept: Fact[] = [];
    let keptBytes = 0;
    let end = 0;
    for (const fact of facts) {
      if (this.#bytes - Math.max(0, keptBytes - this.maxBytes / 4) <= 0.8 * this.maxBytes) break;
      end += 1;
      if (fact.metrics === undefined && !fact.isChange) this.#bytes -= fact.bytes;
      else {
        kept.push(fact);
        keptBytes += fact.bytes;
      }
    }
    const cut = facts[end - 1];
    if (cut === undefined) return;
    const old = this.#dropOldest(kept, keptBytes - this.maxBytes / 4);
    for (const [node, track] of this.#tracks) {
      const rest = track.facts.slice(countThrough(track.facts, cut));
      // The events after the cut need a checkpoint to be folded from.
      const [first] = rest;
      if (first !== undefined && first.metrics === undefined) {
        first.metrics = this.metricsAt(first).get(node);
        const { length } = JSON.stringify(first.metrics);
        first.bytes += length;
        this.#bytes += length;
      }
      track.facts = old.filter((fact) => fact.node === node && !isLink(fact.item)).concat(rest);
    }
    this.#facts = old.concat(facts.slice(end));
    this.#changes = old.filter((fact) => fact.isChange).concat(this.#changes.slice(countThrough(this.#changes, cut)));
    this.thinnedUntilMs = cut.timeMs;
  }

  /** Drops `bytes` of the oldest facts. Each node's last state and last link stay, as the new beginning. */
  #dropOldest(facts: readonly Fact[], bytes: number): Fact[] {
    const beginning = new Map<string, Fact>();
    const targetBytes = this.#bytes - bytes;
    let end = 0;
    for (const fact of facts) {
      if (this.#bytes <= targetBytes) break;
      const key = `${isLink(fact.item) ? "link" : "state"} ${fact.node}`;
      this.#bytes -= beginning.get(key)?.bytes ?? 0;
      beginning.set(key, fact);
      end += 1;
    }
    const timeMs = facts[end - 1]?.timeMs ?? 0;
    return [...beginning.values()]
      .sort(compare)
      .map((fact, i): Fact => {
        const item = fact.metrics === undefined ? fact.item : stateItem(fact.metrics);
        return { ...fact, item, timeMs, order: i - beginning.size, severity: "debug", isChange: true };
      })
      .concat(facts.slice(end));
  }
}

/** The moment after all facts of this time. */
export function endOf(timeMs: number): Moment {
  return { timeMs, order: Number.MAX_SAFE_INTEGER };
}

export function compare(a: Moment, b: Moment): number {
  return a.timeMs - b.timeMs || a.order - b.order;
}

/** The number of elements at or before `moment`. */
export function countThrough(sorted: readonly Moment[], moment: Moment): number {
  let low = 0;
  for (let high = sorted.length; low < high;) {
    const middle = (low + high) >>> 1;
    if (compare(sorted[middle] ?? moment, moment) <= 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function isLink(item: Item): item is Link {
  return item.type === "Connected" || item.type === "Disconnected";
}

export function isEvent(item: Item): item is RaftEvent {
  return !isLink(item) && item.type !== "CurrentState" && item.type !== "EventsMissed";
}

export function stateItem(metrics: RaftMetrics): Item {
  return { type: "CurrentState", seq: metrics.seq, metrics };
}

export function sentenceOf({ node, item }: Fact): string {
  if (isEvent(item)) return describeEvent(item).slice(0, 1000);
  switch (item.type) {
    case "Connected":
      return `the page connected to ${node}`;
    case "Disconnected":
      return `the page has no connection to ${node}: ${item.reason}`;
    case "CurrentState":
      return `the history of ${node} goes on from a snapshot of its metrics`;
    case "EventsMissed":
      return `the page missed ${count(item.to - item.from + 1, "event")} of ${node}, which the node no longer had`;
  }
}

function severityOfItem(item: Item): Severity {
  if (isEvent(item)) return severityOf(item);
  return item.type === "Disconnected" || (item.type === "EventsMissed" && item.from > 1) ? "warn" : "debug";
}

function isRepeated({ link, metrics }: Track, item: Item): boolean {
  if (item.type === "Disconnected") return link === "Disconnected";
  return isEvent(item) && item.runId === metrics.runId && item.seq <= metrics.seq;
}

function admitChange({ changedMs }: Track, { type }: Item, timeMs: number): boolean {
  if (!FLOODS.has(type)) return true;
  if (timeMs - (changedMs.get(type) ?? -Infinity) < 1000) return false;
  changedMs.set(type, timeMs);
  return true;
}

function fold(metrics: RaftMetrics, item: Item): RaftMetrics {
  if (item.type === "CurrentState") return item.metrics;
  return isEvent(item) ? reduceMetrics(metrics, item) : metrics;
}

/** @throws {Error} if the page could not show the item or the metrics after it. */
function checkedFold(before: RaftMetrics, item: Item): RaftMetrics {
  let cause: unknown;
  try {
    const after = fold(before, item);
    if (isMetrics(after, before) && (!isEvent(item) || typeof describeEvent(item) === "string")) return after;
  } catch (error) {
    cause = error;
  }
  throw new Error(`its fields don't fit the kind ${item.type}`, { cause });
}
