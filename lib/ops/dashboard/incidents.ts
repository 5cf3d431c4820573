/**
 * Builds the dashboard's list of incidents, such as elections and failures, and says what caused them. Every cause
 * comes from an event; nothing is guessed. The input is a list of frames. A frame holds one notable event (`fact`) and
 * the state of the cluster after that event.
 */
import { capitalized, duration, list } from "../../events/words.js";
import type { EventOf, EventType, MembershipMetrics, NodeId } from "../../index.js";
import { type Frame, hasWitness, spareVoters, type Tone } from "./cluster.js";
import { compare, countThrough, endOf, type Item, type Moment, sentenceOf } from "./facts.js";
import { deadHolders } from "./lock-incidents.js";
import { named, plainError } from "./words.js";
import { ruleOf } from "../../events/problems/rules.js";

export interface Incident extends Moment {
  readonly tone: Tone;
  readonly text: string;
}

/** A period during which one node led without interruption. */
export interface LeadershipPeriod {
  readonly leader: NodeId;
  readonly start: Frame;
  /** False if the node resumes leading in the same term, or was already the leader when the history began. */
  readonly isElected: boolean;
  end?: Frame;
}

/**
 * Maps each frame that is the cause of an incident to the node and the time of that incident. The incident already
 * says what the frame shows of that node, so that gets no incident of its own.
 */
type Told = Map<Frame, { readonly id: NodeId; readonly timeMs: number }>;

/** A stall of a node's event loop, and the frame in which the node reports it. */
interface Stall {
  readonly frame: Frame;
  readonly sinceMs: number;
  readonly text: string;
}

/** `History` leaves small clock offsets alone, so a peer may seem to reach a node this long before its start. */
const MAX_SKEW_MS = 100;
/** Events count as evidence of the same cause if they are at most this far apart. */
const NEAR_MS = 2000;
/** A warning that recurs within this time belongs to the same incident. */
const REPEAT_MS = 30_000;
/** An event loop stall shorter than this is reported only if it costs a node its leadership. */
const MIN_STALL_MS = 1000;
/** The search for a cause examines at most this many frames in each direction. */
const MAX_EVIDENCE = 300;

/**
 * The incident that describes the end of a reign. The frames in `causes` show why the reign ended, and get no incidents
 * of their own.
 */
interface Succession {
  readonly incident: Incident;
  readonly causes: readonly Frame[];
}

/**
 * Caches a result for each frame. A result may depend on later frames; `last` is the latest of them. Checking `last` is
 * enough to detect any change: when `framesOf` (cluster.ts) recomputes a frame, it also recomputes all later frames, so
 * `last` becomes a new object.
 */
class Memo<T> {
  readonly #results = new WeakMap<Frame, { last: Frame | undefined; value: T }>();

  get(frame: Frame, last: Frame | undefined, compute: () => T): T {
    const known = this.#results.get(frame);
    if (known !== undefined && known.last === last) return known.value;
    const value = compute();
    this.#results.set(frame, { last, value });
    return value;
  }
}

/** Caches the expensive results of `incidentsOf` between calls. */
export class Findings {
  readonly successions = new Memo<Succession>();
  readonly isLinkFault = new Memo<boolean>();
  readonly warnings = new Memo<Incident>();
}

/**
 * Returns the incidents, oldest first. Pass the same `findings` to each call, so that only new frames are searched for
 * causes.
 */
export function incidentsOf(frames: readonly Frame[], findings = new Findings()): Incident[] {
  const reigns = reignsOf(frames);
  const told: Told = new Map();
  const [first] = reigns;
  const incidents = first?.isElected === true ? [incident(first.start, "good", `${victory(first)}.`)] : [];
  for (const [i, reign] of reigns.entries()) {
    const { end } = reign;
    if (end === undefined) continue;
    const next = reigns[i + 1];
    const last = (next && frames[countThrough(frames, next.start) + MAX_EVIDENCE]) ?? frames.at(-1);
    const found = findings.successions.get(end, last, () => succession(frames, { ...reign, end }, next));
    incidents.push(found.incident);
    for (const frame of found.causes) told.set(frame, { id: reign.leader, timeMs: end.timeMs });
  }
  return [
    ...incidents,
    ...absences(frames, told),
    ...memberChanges(frames),
    ...stateChanges(frames),
    ...deadHolders(frames),
    ...warnings(frames, told, findings),
  ].sort(compare);
}

export function reignsOf(frames: readonly Frame[]): LeadershipPeriod[] {
  const reigns: LeadershipPeriod[] = [];
  for (const frame of frames) {
    const { leader, term, fact } = frame;
    const last = reigns.at(-1);
    if (last !== undefined && last.end === undefined) {
      if (last.leader === leader && last.start.term === term) continue;
      // Don't end the reign just because the page has lost contact with all members.
      if (!hasWitness(frame) && frame.nodes.get(last.leader)?.absence === null) continue;
      last.end = frame;
    }
    const isElected = last === undefined ? fact.item.type !== "CurrentState" : term > last.start.term;
    if (leader !== null) reigns.push({ leader, start: frame, isElected });
  }
  return reigns;
}

function succession(
  frames: readonly Frame[],
  reign: Required<LeadershipPeriod>,
  next: LeadershipPeriod | undefined,
): Succession {
  const { leader, start, end } = reign;
  const at = countThrough(frames, end);
  const from = Math.max(
    countThrough(frames, start),
    countThrough(frames, endOf(end.timeMs - NEAR_MS)),
    at - MAX_EVIDENCE,
  );
  const evidence = frames.slice(from, at + MAX_EVIDENCE);
  const gapMs = (next?.start.timeMs ?? Infinity) - end.timeMs;
  const near = evidence.filter(({ timeMs }) => timeMs <= end.timeMs + Math.min(gapMs, NEAR_MS));

  if (next !== undefined && next.leader !== leader) {
    const { term } = next.start;
    const election = find(evidence, "ElectionStarted", (e) => e.nodeId === next.leader && e.term === term);
    const isPlanned =
      election === undefined
        ? find(near, "LeadershipTransferStarted", (e) => e.to === next.leader) !== undefined
        : election.trigger === "transfer";
    const text = `${named(leader)} handed the leadership to ${named(next.leader)}, as planned. Term ${term} began${outage(gapMs)}.`;
    if (isPlanned) return { incident: incident(next.start, "info", text), causes: [] };
  }

  const loss = find(near, "LeadershipLost", (e) => e.nodeId === leader && e.term >= start.term)?.reason;
  const fatal = find(near, "FatalErrorRaised", (e) => e.nodeId === leader);
  // Events of different nodes with the same timestamp are in arbitrary order, so the leader's absence may show up just
  // after `end`. Also look at the last frame with the timestamp of `end`.
  const instant = near.findLast(({ timeMs }) => timeMs === end.timeMs);
  const absence = end.nodes.get(leader)?.absence ?? instant?.nodes.get(leader)?.absence ?? "";
  const stall = stallAt(evidence, leader, end.timeMs);
  const timeout = find(near, "RoleChanged", (e) => e.reason === "electionTimeout");
  const intent = INTENDED_LOSSES.get(loss ?? "");
  let cause = UNKNOWN_CAUSE;
  if (fatal !== undefined) cause = `failed (${plainError(fatal.error)})`;
  else if (stall !== undefined) cause = stall.text;
  else if (absence.startsWith("unreachable")) cause = `became ${absence}`;
  else if (intent !== undefined) cause = intent;
  else if (loss === "quorumLost") cause = "stepped down, because a majority had stopped answering";
  else if (loss === "transferFailed") cause = "stepped down, because its handover failed";
  else if (timeout !== undefined) cause = `fell silent: ${named(timeout.nodeId)} heard no more heartbeats`;
  else if (loss === "higherTerm") cause = "stepped down, because another node had begun a newer election";

  // Find the frame that shows the old leader's final status. Search well past `end`, because the peers may need several
  // seconds to report a silent leader as unreachable.
  const later = frames.slice(at - 1, at + MAX_EVIDENCE).filter(({ timeMs }) => timeMs <= end.timeMs + 5 * NEAR_MS);
  const fate = later.find(
    ({ nodes }) => nodes.get(leader)?.absence !== null || nodes.get(leader)?.status === "follower",
  );
  // If the leader reported a fatal error or a deliberate step-down, the outage began at `end`. In all other cases it
  // began earlier, when the leader fell silent. `silentMs` is the part of the outage before `end`.
  const isAnnounced = fatal !== undefined || cause === intent;
  const silentMs = isAnnounced ? 0 : silenceBefore(reign, near, stall);
  let gap = outage(gapMs + (silentMs ?? 0));
  if (silentMs === null && (absence === "" || loss === "quorumLost"))
    gap = gapMs > NEAR_MS ? outage(gapMs, "at least ") : "";

  const sentences = [`${named(leader)}, the leader, ${cause}.`];
  if (loss !== "quorumLost" && spareVoters(end.configuration, (id) => end.nodes.get(id)?.status !== "down") < 0)
    sentences.push("Too few voters were left for a majority.");
  if (next === undefined) sentences.push("No new leader is known.");
  else sentences.push(next.isElected ? `${victory(next)}${gap}.` : `${named(next.leader)} then went on leading.`);
  const isHarmless = (cause === intent || cause === UNKNOWN_CAUSE) && next !== undefined;
  return {
    incident: incident(end, isHarmless ? "info" : "error", sentences.join(" ")),
    causes: cause === UNKNOWN_CAUSE ? [] : [fate, stall?.frame].filter((frame) => frame !== undefined),
  };
}

/** If the node's event loop was stalled at `atMs`, returns that stall. */
function stallAt(frames: readonly Frame[], id: NodeId, atMs: number): Stall | undefined {
  for (const frame of frames) {
    const { node, item, timeMs } = frame.fact;
    if (node === id && item.type === "EventLoopStalled" && timeMs - item.stalledMs <= atMs && timeMs >= atMs)
      return { frame, sinceMs: timeMs - item.stalledMs, text: `was blocked or paused for ${duration(item.stalledMs)}` };
  }
  return undefined;
}

/** How long the leader had been silent when its reign ended, in ms; null if the events don't show this. */
function silenceBefore(
  { start, end }: Required<LeadershipPeriod>,
  near: readonly Frame[],
  stall: Stall | undefined,
): number | null {
  const lastSignsMs = near.flatMap(({ timeMs, fact: { item } }) =>
    item.type === "ElectionTimeoutElapsed" && item.term === start.term ? timeMs - item.timeoutMs : [],
  );
  const sinceMs = Math.min(lastSignsMs.length > 0 ? Math.max(...lastSignsMs) : Infinity, stall?.sinceMs ?? Infinity);
  return sinceMs === Infinity ? null : Math.max(0, end.timeMs - Math.max(start.timeMs, sinceMs));
}

function outage(ms: number, qualifier = ""): string {
  return ms >= 1 ? ` after ${qualifier}${duration(ms)} without a leader` : "";
}

const UNKNOWN_CAUSE = "stopped leading; the events that say why are missing";
const INTENDED_LOSSES: ReadonlyMap<string, string> = new Map([
  ["requested", "was asked to step down"],
  ["stopped", "was shut down"],
  ["removed", "was removed from the voters"],
  ["transferred", "began to hand over"],
]);

function victory({ leader, start }: LeadershipPeriod): string {
  return `${named(leader)} won the election for term ${start.term}`;
}

/** Yields an incident when a member goes away, comes back or restarts. */
function* absences(frames: readonly Frame[], told: Told): Iterable<Incident> {
  /** Since when each absent member is away; null if no incident says so. */
  const away = new Map<NodeId, number | null>();
  const untoldStarts = new Set(frames.filter(({ fact }) => fact.item.type === "NodeStarted"));
  /** The nodes that may simply not have started yet, as far as the latest report about them shows. */
  const awaited = new Set<NodeId>();
  for (const [i, frame] of frames.entries()) {
    const { item } = frame.fact;
    if (item.type === "PeerUnreachable" && item.atStart) awaited.add(item.peer);
    else if (item.type === "PeerUnreachable" || item.type === "PeerRecovered") awaited.delete(item.peer);
    for (const [id, { absence, status }] of frame.nodes) {
      const sinceMs = away.get(id);
      if (status === "removed" || (absence === null) === (sinceMs === undefined)) continue;
      if (absence === null) {
        away.delete(id);
        if (typeof sinceMs !== "number") continue;
        const start = [...untoldStarts].findLast(
          ({ fact, timeMs }) => fact.node === id && timeMs >= sinceMs && timeMs <= frame.timeMs + MAX_SKEW_MS,
        );
        if (start !== undefined) untoldStarts.delete(start);
        const news = start === undefined ? "is reachable again" : "restarted and is back";
        yield incident(frame, "good", `${named(id)} ${news} after ${duration(frame.timeMs - sinceMs)}.`);
        continue;
      }
      const isUnreachable = absence.startsWith("unreachable");
      // A `CurrentState` (a copy of a node's metrics) doesn't say when the absence began.
      const isNews = frame.term > 0 && item.type !== "CurrentState" && !(isUnreachable && awaited.has(id));
      const earlier = told.get(frame)?.id === id ? told.get(frame) : undefined;
      away.set(id, isNews ? (earlier ?? frame).timeMs : null);
      if (!isNews || earlier !== undefined) continue;
      const stall = stallAt(frames.slice(i, i + MAX_EVIDENCE), id, frame.timeMs);
      let news = `${isUnreachable ? "became" : "was"} ${absence}`;
      if (stall !== undefined) {
        told.set(stall.frame, { id, timeMs: frame.timeMs });
        away.set(id, stall.sinceMs);
        news = `became unreachable, because it ${stall.text}`;
      } else if (absence === "stopped") news = "was shut down";
      yield incident(frame, absence === "stopped" ? "info" : "warn", `${named(id)} ${news}.`);
    }
  }
  // If all members were down, nobody has missed the last of them.
  for (const start of untoldStarts) {
    const { node, metrics } = start.fact;
    const first = frames.find(({ fact }) => fact.node === node && fact.metrics?.runId);
    if (first?.fact.metrics?.runId !== metrics?.runId) yield incident(start, "info", `${named(node)} restarted.`);
  }
}

function* memberChanges(frames: readonly Frame[]): Iterable<Incident> {
  /** Only configurations with a higher index than `known.committedIndex` are reported. */
  let known: MembershipMetrics | undefined;
  for (const frame of frames) {
    const membership = frame.fact.metrics?.membership;
    if (membership === undefined || membership.committedIndex <= (known?.committedIndex ?? -1)) continue;
    const after = membership.committed;
    if (after.voters.length === 0 || after.votersOutgoing.length > 0) continue;
    const before = known?.committed ?? after;
    // A restarted node commits the old configurations in its log again, and these must not be reported as changes. So
    // the first time, take the latest configuration in the node's log (`effective`), even if it is not committed yet.
    known =
      known === undefined
        ? { ...membership, committed: membership.effective, committedIndex: membership.effectiveIndex }
        : membership;
    const sentences = [
      ...after.voters.filter((id) => !before.voters.includes(id)).map((id) => `${named(id)} became a voter`),
      ...after.learners
        .filter((id) => !before.learners.includes(id))
        .map((id) => `${named(id)} ${before.voters.includes(id) ? "became" : "joined as"} a learner`),
      ...Object.keys(before.nodes)
        .filter((id) => !Object.hasOwn(after.nodes, id))
        .map((id) => `${named(id)} was removed from the cluster`),
    ];
    if (sentences.length > 0) yield incident(frame, "info", `${list(sentences)}.`);
  }
}

/** Every member reports a difference and a migration, and does so again after a restart. Each is one incident. */
function* stateChanges(frames: readonly Frame[]): Iterable<Incident> {
  const differences = new Set<string>();
  let foundAt = 0;
  let migratedAt = 0;
  for (const frame of frames) {
    const { node, item } = frame.fact;
    if (item.type === "StatesDiffer") {
      const key = item.isReplay ? `replay of ${node}` : item.path;
      if (!differences.has(key)) yield warning(frame, frame.timeMs);
      differences.add(key);
      foundAt = item.index;
    } else if (item.type === "ComparisonChanged" && item.comparison.verdict === "equal" && differences.size > 0) {
      if (item.comparison.equalIndex < foundAt) continue;
      differences.clear();
      yield incident(frame, "good", `The states are equal again at entry ${item.comparison.equalIndex}.`);
    } else if (item.type === "StateMigrated" && item.index > migratedAt) {
      migratedAt = item.index;
      yield incident(frame, "info", `The state was migrated to version ${item.version} at entry ${item.index}.`);
    }
  }
}

const TOLD_ELSEWHERE: ReadonlySet<string> = new Set([
  "StatesDiffer",
  "LockExpired",
  "LeadershipLost",
  "NodeStopped",
  "FatalErrorRaised",
  "RemovedFromCluster",
]);
const WORTH_TELLING: ReadonlySet<string> = new Set([
  "NodeUnfit",
  "NodeFit",
  "StorageFreed",
  "ElectionsPaused",
  "ElectionsResumed",
  "SnapshotInstalled",
]);

/**
 * Returns incidents for the warnings and errors that no other incident covers, and for the events in `WORTH_TELLING`.
 */
function warnings(frames: readonly Frame[], told: Told, findings: Findings): Incident[] {
  const groups: { first: Frame; last: Frame }[] = [];
  const latest = new Map<string, (typeof groups)[number]>();
  for (const [i, frame] of frames.entries()) {
    const { node, item, severity } = frame.fact;
    if (told.has(frame) || (item.type === "EventLoopStalled" && item.stalledMs < MIN_STALL_MS)) continue;
    const isWrong = severity === "warn" || severity === "error";
    if (item.type === "ProblemsReported" && hasOwnEvent(item)) continue;
    if (isWrong ? TOLD_ELSEWHERE.has(item.type) : !WORTH_TELLING.has(item.type)) continue;
    const ends = item.type === "PeerUnreachable" ? [node, item.peer].sort() : [node];
    if (item.type === "PeerUnreachable" || item.type === "Disconnected") {
      // Report a lost connection only if the nodes involved stay up and remain members. If one of them fails or is
      // removed, that is reported instead.
      const isLinkFault = findings.isLinkFault.get(frame, frames[i + MAX_EVIDENCE] ?? frames.at(-1), () =>
        [frame, ...around(frames, i)].every(({ nodes }) =>
          ends.every((id) => nodes.get(id)?.absence === null && nodes.get(id)?.status !== "removed"),
        ),
      );
      if (!isLinkFault) continue;
    }
    const key = `${item.type} ${subjectOf(item) ?? ends.join(" ")}`;
    let group = latest.get(key);
    if (group === undefined || !isWrong || frame.timeMs - group.last.timeMs > REPEAT_MS) {
      group = { first: frame, last: frame };
      groups.push(group);
      latest.set(key, group);
    }
    group.last = frame;
  }
  return groups.flatMap(({ first, last }) => [
    findings.warnings.get(first, last, () => warning(first, last.timeMs)),
    ...reconnection(frames, last),
  ]);
}

/** If `loss` reports a lost connection, returns the incident that ends it, once there is one. */
function reconnection(frames: readonly Frame[], loss: Frame): Incident[] {
  const { node, item: lost } = loss.fact;
  if (lost.type !== "Disconnected" && lost.type !== "PeerUnreachable") return [];
  const peer = lost.type === "PeerUnreachable" ? lost.peer : null;
  const isEnd = (item: Item): boolean =>
    peer === null ? item.type === "Connected" : item.type === "PeerRecovered" && item.peer === peer;
  const end = frames.slice(countThrough(frames, loss)).find(({ fact }) => fact.node === node && isEnd(fact.item));
  const news = peer === null ? `The page is connected to ${named(node)}` : `${named(node)} can reach ${named(peer)}`;
  return end ? [incident(end, "good", `${news} again after ${duration(end.timeMs - loss.timeMs)}.`)] : [];
}

/** True if the warning or the cause of a problem is an incident already. */
function hasOwnEvent({ code }: EventOf<"ProblemsReported">): boolean {
  return ruleOf({ code })?.warning !== undefined || ["migrationFailed", "timerDropped", "slowStatement"].includes(code);
}

/** What a warning is about, if that is not the node that reports it. */
function subjectOf(item: Item): string | undefined {
  if (item.type === "MemberLostData") return item.member;
  if (item.type === "ProblemsReported") return JSON.stringify([item.code, item.problems.map(({ subject }) => subject)]);
  if (item.type === "TimersFired") return "the cluster";
  if (item.type === "ErrorReported") return JSON.stringify([item.subject, item.reason]);
  if (item.type === "WarningRaised") return pipeWarningOf(item) ?? item.message;
  if (item.type === "SlotsOverdue") return JSON.stringify(item.slots[0]);
  return item.type === "JobEnded" ? item.name : undefined;
}

/** The code and the quoted name. Every member warns of the same pipe, each with the numbers of its own moment. */
function pipeWarningOf({ code, message }: EventOf<"WarningRaised">): string | undefined {
  return /^RXRAFT_PIPE_[^"]*"(?:[^"\\]|\\.)*"/.exec(`${code} ${message}`)?.[0];
}

function warning(first: Frame, lastMs: number): Incident {
  const { node, item, severity } = first.fact;
  const sentence =
    item.type === "PeerUnreachable"
      ? `${named(node)} can't reach ${named(item.peer)} (${plainError(item.error)})`
      : sentenceOf(first.fact)
          .replace(/^(the|migration|entry) /, capitalized)
          .replace(/\.$/, "");
  const again = lastMs - first.timeMs >= 1000 ? ` This recurred for ${duration(lastMs - first.timeMs)}.` : "";
  return incident(first, severity === "debug" ? "info" : severity, `${sentence}.${again}`);
}

/** The frames near the frame at `index`. */
function around(frames: readonly Frame[], index: number): Frame[] {
  const timeMs = frames[index]?.timeMs ?? 0;
  return frames
    .slice(Math.max(0, index - MAX_EVIDENCE), index + MAX_EVIDENCE)
    .filter((frame) => frame.term > 0 && Math.abs(frame.timeMs - timeMs) <= NEAR_MS);
}

function find<K extends EventType>(
  frames: readonly Frame[],
  type: K,
  fits: (event: EventOf<K>) => boolean,
): EventOf<K> | undefined {
  const frame = frames.find(({ fact: { item } }) => item.type === type && fits(item as EventOf<K>));
  return frame?.fact.item as EventOf<K> | undefined;
}

function incident({ timeMs, order }: Moment, tone: Tone, text: string): Incident {
  return { timeMs, order, tone, text };
}
