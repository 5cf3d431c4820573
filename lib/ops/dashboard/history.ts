import { messageOf } from "../../base/errors.js";
import { isTime } from "../../base/fields.js";
import { isEventType } from "../../events/text.js";
import { count, duration } from "../../events/words.js";
import { initialMetrics, type NodeId, type RaftEvent, type RaftMetrics } from "../../index.js";
import { MAX_MESSAGE_CHARACTERS } from "../../remote/watch/sse-parser.js";
import {
  checkedFold,
  compare,
  countThrough,
  type Fact,
  fold,
  isEvent,
  isLink,
  type Item,
  type Link,
  type Moment,
  severityOfItem,
  stateItem,
} from "./facts.js";
import { Ledger } from "./ledger.js";
import { Orphans } from "./lock-incidents.js";
import { hasItemShape, MAX_NODES } from "./shapes.js";

/** The history of one node, across restarts. See `History` for the terms "fact", "change" and "checkpoint". */
interface Track {
  /**
   * The node's facts, oldest first, without `Connected` and `Disconnected`. The first fact is a checkpoint: it stores
   * the metrics.
   */
  facts: Fact[];
  metrics: RaftMetrics;
  sinceCheckpoint: number;
  link: Link["type"] | undefined;
  clockOffsetMs: number;
  lastEvent: RaftEvent | undefined;
  /**
   * The sum of all jumps of the node's wall clock, measured against its monotonic clock. The page warns about this sum,
   * not about single jumps, to avoid false alarms. A node reads its monotonic clock first and its wall clock later. If
   * the process pauses in between, the wall clock seems to jump forward, and in the next turn to jump back by as much.
   */
  jumpedMs: number;
  /** For each kind of event in `FLOODS`, the time of the last event that counted as a change. */
  readonly changedMs: Map<string, number>;
  readonly orphans: Orphans;
  readonly ledger: Ledger;
}

const CHECKPOINT_EVERY = 1000;
/**
 * The estimated memory for one node's status in a `Frame` (cluster.ts). The page computes a frame for every fact with
 * `isChange`. Frames count towards the history's `maxBytes`, which limits their memory and the time to compute them.
 */
const FRAME_BYTES_PER_NODE = 1000;
/** The ledgers of all nodes may take this share of `maxBytes`, on top of it. */
const LEDGER_SHARE = 0.5;
/**
 * An offset between a node's clock and the page's clock is ignored below this size, because it is mostly measurement
 * error. Correcting such an offset could put effects before their causes.
 */
const MIN_OFFSET_MS = 50;
/** The page warns about clock offsets and clock jumps above this size. */
const CLOCK_PROBLEM_MS = 1000;
/** These kinds of event can arrive in floods. Only one event of each kind per node and second gets `isChange`. */
const FLOODS: ReadonlySet<string> = new Set([
  "MessageRejected",
  "SubscriberFailed",
  "SessionExpired",
  "MembershipRejected",
  "TransferRejected",
  "LockExpired",
  "LockLost",
  "JobEnded",
  "TimersFired",
  "ErrorReported",
]);

/**
 * Stores the events of all nodes, with their times converted to the page's clock. It can compute each node's metrics at
 * any moment.
 *
 * Terms:
 * - An item is a message from a node's event stream, or a note that the page connected to the node or lost the
 *   connection.
 * - A fact is an item together with its time.
 * - A change is a fact that may affect a node's role or be part of an incident, such as an election or a failure.
 * - A checkpoint is a fact that also stores the node's metrics. There is a checkpoint at every change, every second and
 *   every 1,000 events. So `metricsAt` only has to replay the few events since the last checkpoint.
 *
 * When the history is full, it first drops old events that are not checkpoints. Past elections and the charts need only
 * checkpoints, so they survive when a heavy load fills the history with routine events.
 */
export class History {
  /** Warnings about the data, for display. A new warning replaces an older warning with the same key. */
  readonly problems = new Map<string, string>();
  /**
   * Routine events older than this may be missing, because the page or a node dropped them. Null if none were dropped.
   */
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

  constructor(private readonly maxBytes = 64 * 1024 * 1024) {}

  get nodes(): NodeId[] {
    return [...this.#tracks.keys()].sort();
  }

  /** All facts, oldest first. */
  get facts(): readonly Fact[] {
    this.#sort();
    return this.#facts;
  }

  /**
   * The facts with `isChange`. Returns a new array whenever the content differs, so callers can compare by identity.
   */
  get changes(): readonly Fact[] {
    this.#sort();
    return this.#changes;
  }

  /**
   * Adds the next item of a node. Ignores a repeated item. Skips a malformed item, and reports it in `problems`.
   * @param nowMs the page's time; null if the item comes from a file.
   * @param saved if the item comes from a recording, the time and metrics that were saved with it.
   */
  add(node: NodeId, item: Item, nowMs: number | null, saved?: Pick<Fact, "timeMs" | "metrics">): void {
    try {
      if (!hasItemShape(item)) throw new Error("it is not an event of rxraft");
      const { length } = JSON.stringify(item);
      if (length > MAX_MESSAGE_CHARACTERS) throw new Error("it is too large");
      const track = this.#trackOf(node);
      if (isRepeated(track, item)) return;
      const metrics = checkedFold(track.metrics, item);
      if (saved?.metrics === undefined) this.#nameGap(node, track, item);
      if (isEvent(item) && !isEventType(item.type)) this.#nameUnknownKind(item.type);
      if (item.type === "Connected") this.#setClock(node, track, item.clockOffsetMs);
      const ownTimeMs = saved?.timeMs ?? (isEvent(item) ? this.#timeOf(track, item, nowMs) : (nowMs ?? this.#latestMs));
      const timeMs = Math.max(ownTimeMs, track.facts.at(-1)?.timeMs ?? 0);
      if (!isTime(timeMs)) throw new Error("its time is impossible");
      const severity = severityOfItem(item);
      const isChange =
        item.type === "CurrentState"
          ? hidesChange(track.metrics, metrics)
          : isQuietChange(track, item) || (severity !== "debug" && admitChange(track, item, timeMs));
      const viewCount = isChange
        ? Math.max(this.#tracks.size, Object.keys(metrics.membership.effective.nodes).length)
        : 0;
      const fact: Fact = {
        timeMs,
        order: this.#order++,
        node,
        item,
        severity,
        isChange,
        metrics: undefined,
        bytes: 150 + 1.5 * length + FRAME_BYTES_PER_NODE * viewCount,
      };
      this.#arrived.push(fact);
      this.#bytes += fact.bytes;
      if (isLink(item)) track.link = item.type;
      else {
        // A recording has the ledgers in lines of their own, because its events may be thinned.
        if (saved === undefined) track.ledger.add(fact, metrics);
        this.#append(track, fact, saved?.metrics ?? metrics, saved?.metrics !== undefined);
      }
    } catch (error) {
      this.skip(`an item of ${node}`, error);
    }
    if (this.#bytes > this.maxBytes) this.#shrink();
  }

  /** The past of a node's locks, schedules and streams. Undefined if the page has no room for another node. */
  ledgerOf(node: NodeId): Ledger | undefined {
    return this.#tracks.has(node) || this.#tracks.size < MAX_NODES ? this.#trackOf(node).ledger : undefined;
  }

  /** Counts a malformed piece of input, and reports it in `problems`. */
  skip(what: string, error: unknown): void {
    this.skipped += 1;
    this.problems.set(
      "broken",
      `Skipped ${count(this.skipped, "broken item")}, so the page may be incomplete. The latest was ${what}: ${messageOf(error)}.`,
    );
  }

  /** Returns each node's metrics as of `moment`. Omits nodes whose history begins later. */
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

  /** Converts a time of a node's clock to the page's clock. */
  pageTimeOf(node: NodeId, wallTime: number): number {
    return wallTime - (this.#tracks.get(node)?.clockOffsetMs ?? 0);
  }

  /**
   * True if the node has an event with this `runId` after `moment`. That proves that the node was alive at `moment`,
   * because a restart changes the `runId`.
   */
  continuesAfter(node: NodeId, runId: string, moment: Moment): boolean {
    const facts = this.#tracks.get(node)?.facts ?? [];
    const next = facts[countThrough(facts, moment)];
    if (next?.item.type === "EventsMissed") return next.item.from > 1;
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
      jumpedMs: 0,
      changedMs: new Map(),
      orphans: new Orphans(),
      ledger: new Ledger(() => (LEDGER_SHARE * this.maxBytes) / this.#tracks.size),
    };
    this.#tracks.set(node, track);
    return track;
  }

  #nameGap(node: NodeId, { metrics }: Track, item: Item): void {
    if (item.type === "CurrentState" && item.metrics.runId === metrics.runId && hidesChange(metrics, item.metrics))
      this.problems.set(`gap ${node}`, `The page has missed changes of ${node}, so an incident may be missing.`);
    if (isEvent(item) && item.seq > (item.runId === metrics.runId ? metrics.seq : 0) + 1)
      this.problems.set(`gap ${node}`, `Some events of ${node} are missing, so its role and numbers may be wrong.`);
  }

  #nameUnknownKind(type: string): void {
    this.problems.set(
      "unknown",
      `Some events are of an unknown kind, such as ${type}. They may come from a newer rxraft. The timeline lists them under "Everything".`,
    );
  }

  #nameJump(node: NodeId, jumpMs: number): void {
    const text = `The clock of ${node} jumped ${jumpMs > 0 ? "forward" : "back"} by ${duration(Math.abs(jumpMs))}. Its events keep their order, but their times may be off.`;
    if (Math.abs(jumpMs) > CLOCK_PROBLEM_MS) this.problems.set(`jump ${node}`, text);
    else this.problems.delete(`jump ${node}`);
  }

  #setClock(node: NodeId, track: Track, offsetMs: number): void {
    const sizeMs = Math.abs(offsetMs);
    track.clockOffsetMs = sizeMs < MIN_OFFSET_MS ? 0 : offsetMs;
    const text = `The clock of ${node} is ${duration(sizeMs)} ${offsetMs > 0 ? "ahead of" : "behind"} the page's clock. The page corrects the times of this node's events.`;
    if (sizeMs > CLOCK_PROBLEM_MS) this.problems.set(`clock ${node}`, text);
    else this.problems.delete(`clock ${node}`);
  }

  /**
   * Returns the time of an event on the page's clock. The event may reveal that the node's earlier facts have wrong
   * times, for example after a clock jump. This method then corrects those times, too.
   */
  #timeOf(track: Track, event: RaftEvent, nowMs: number | null): number {
    const { lastEvent: last, facts } = track;
    track.lastEvent = event;
    let timeMs = event.wallTime - track.clockOffsetMs;
    const jumpMs = last?.runId === event.runId ? event.wallTime - last.wallTime - (event.at - last.at) : 0;
    if (Math.abs(jumpMs) > CLOCK_PROBLEM_MS) {
      this.#nameJump(event.nodeId, (track.jumpedMs += jumpMs));
      if (nowMs === null || Math.abs(timeMs - jumpMs - nowMs) < CLOCK_PROBLEM_MS) {
        // The node's clock jumped after `clockOffsetMs` was measured, so the offset must include the jump.
        track.clockOffsetMs += jumpMs;
        timeMs -= jumpMs;
      } else if (timeMs < (facts.at(-1)?.timeMs ?? 0)) {
        for (const fact of facts) this.#move(fact, fact.timeMs + jumpMs);
      }
    }
    // `CurrentState` and `EventsMissed` have no timestamp. They belong just before the next event.
    const index = facts.findLastIndex(({ item }) => isEvent(item));
    timeMs = Math.max(timeMs, facts[index]?.timeMs ?? 0);
    for (const fact of facts.slice(index + 1)) if (fact.timeMs > timeMs || nowMs === null) this.#move(fact, timeMs);
    return timeMs;
  }

  #move(fact: Fact, timeMs: number): void {
    fact.timeMs = timeMs;
    if (fact.order < (this.#arrived[0]?.order ?? Infinity)) this.#hasMovedFacts = true;
  }

  #append(track: Track, fact: Fact, metrics: RaftMetrics, isSaved: boolean): void {
    const last = track.facts.at(-1);
    if (last !== undefined && Math.ceil(last.timeMs / 1000) < Math.ceil(fact.timeMs / 1000)) this.#checkpoint(track);
    if (isEvent(fact.item) && track.facts.at(-2)?.item.type === "EventsMissed")
      this.thinnedUntilMs = Math.max(this.thinnedUntilMs ?? 0, fact.timeMs);
    track.facts.push(fact);
    track.metrics = metrics;
    track.sinceCheckpoint += 1;
    if (
      isSaved ||
      fact.item.type === "CurrentState" ||
      last === undefined ||
      fact.isChange ||
      track.sinceCheckpoint >= CHECKPOINT_EVERY
    )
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

  /** Merges `#arrived` into `#facts`. New facts belong near the end, so usually only the end is sorted again. */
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

  /**
   * Shrinks the history to 95 % of `maxBytes`. Freeing more at once would cause a visible pause. Drops the oldest facts
   * first, but keeps old checkpoints and changes as long as they fit in a quarter of `maxBytes`.
   */
  #shrink(): void {
    for (const track of this.#tracks.values()) this.#checkpoint(track);
    const { facts } = this;
    const kept: Fact[] = [];
    let keptBytes = 0;
    let end = 0;
    for (const fact of facts) {
      if (this.#bytes - Math.max(0, keptBytes - this.maxBytes / 4) <= 0.95 * this.maxBytes) break;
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
      const cutCount = countThrough(track.facts, cut);
      // Events up to `cut` are about to be dropped. Make the next fact a checkpoint, so that later metrics can be
      // computed without those events.
      const first = track.facts[cutCount];
      if (first !== undefined && first.metrics === undefined) {
        first.metrics = this.metricsAt(first).get(node);
        const { length } = JSON.stringify(first.metrics);
        first.bytes += length;
        this.#bytes += length;
      }
      replaceStart(
        track.facts,
        cutCount,
        old.filter((fact) => fact.node === node && !isLink(fact.item)),
      );
    }
    replaceStart(this.#facts, end, old);
    this.#changes = old.filter((fact) => fact.isChange).concat(this.#changes.slice(countThrough(this.#changes, cut)));
    this.thinnedUntilMs = Math.max(this.thinnedUntilMs ?? 0, cut.timeMs);
  }

  /**
   * Removes the oldest facts until `bytes` are freed. So that each node's state is still known, the result begins with
   * up to two placeholders per node:
   * - a `CurrentState` with the metrics of the node's last removed checkpoint;
   * - the node's last removed `Connected` or `Disconnected`.
   *
   * Placeholders have a negative `order`.
   */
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

/**
 * Replaces the first `length` facts with `start`, which must not be longer than `length`. Works in place, because
 * copying a long array would make the page stutter.
 */
function replaceStart(facts: Fact[], length: number, start: readonly Fact[]): void {
  facts.splice(0, length - start.length);
  for (const [i, fact] of start.entries()) facts[i] = fact;
}

function isRepeated({ link, metrics }: Track, item: Item): boolean {
  if (item.type === "Disconnected") return link === "Disconnected";
  return isEvent(item) && item.runId === metrics.runId && item.seq <= metrics.seq;
}

/**
 * True if `after` differs from `before` in a field that routine events don't change, such as the role or the term. Then
 * the page has missed a change between the two.
 */
function hidesChange(before: RaftMetrics, after: RaftMetrics): boolean {
  const fields = ["runId", "runningState", "role", "term", "leaderId", "membership", "unreachable"] as const;
  return fields.some((field) => JSON.stringify(before[field]) !== JSON.stringify(after[field]));
}

/** True if the item counts as a change although its severity is `debug`. */
function isQuietChange({ metrics, orphans }: Track, item: Item): boolean {
  const { type } = item;
  if (type === "LocksChanged") return orphans.follow(item.changes);
  // A busy cluster has a verdict every second. Count only the one that may end a difference.
  if (type === "ComparisonChanged")
    return item.comparison.verdict === "equal" && metrics.comparison?.verdict !== "equal";
  // Count only a follower's first timeout, when it still knows a leader. That timeout shows when the leader fell
  // silent.
  if (type === "ElectionTimeoutElapsed") return metrics.leaderId !== null;
  return type === "Connected" || type === "TermAdvanced" || type === "MembershipAppended";
}

function admitChange({ changedMs }: Track, { type }: Item, timeMs: number): boolean {
  if (!FLOODS.has(type)) return true;
  if (timeMs - (changedMs.get(type) ?? -Infinity) < 1000) return false;
  changedMs.set(type, timeMs);
  return true;
}
