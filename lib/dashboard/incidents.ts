/** Tells what has happened to a cluster, and why. Every cause comes from an event; nothing is guessed. */
import type { EventOf, EventType, MembershipMetrics, NodeId } from "../index.js";
import type { Frame, Tone } from "./cluster.js";
import { compare, countThrough, endOf, type Moment, sentenceOf } from "./facts.js";
import { duration, list, plainError } from "./words.js";

export interface Incident extends Moment {
  readonly tone: Tone;
  readonly text: string;
}

/** The time in which a node led without a break. */
export interface Reign {
  readonly leader: NodeId;
  readonly start: Frame;
  /** False if the node already led in this term before, or when the history began. */
  readonly isElected: boolean;
  end?: Frame;
}

/** The frames that the end of a reign already tells, each with the time of that end. */
type Told = Map<Frame, number>;

/** The nodes' reports of the same cause lie at most this far apart. */
const NEAR_MS = 2000;
/** A warning that returns within this time is the same incident. */
const REPEAT_MS = 30_000;
/** A shorter pause is an incident only if it ends a reign. */
const MIN_STALL_MS = 1000;
/** Bounds the search for a cause, in changes. */
const MAX_EVIDENCE = 300;

/** Returns the incidents, oldest first. */
export function incidentsOf(frames: readonly Frame[]): Incident[] {
  const reigns = reignsOf(frames);
  const told: Told = new Map();
  const [first] = reigns;
  return [
    ...(first?.isElected === true ? [incident(first.start, "good", `${victory(first)}.`)] : []),
    ...reigns.flatMap((reign, i) => succession(frames, reign, reigns[i + 1], told) ?? []),
    ...absences(frames, told),
    ...memberChanges(frames),
    ...warnings(frames, told),
  ].sort(compare);
}

export function reignsOf(frames: readonly Frame[]): Reign[] {
  const reigns: Reign[] = [];
  for (const frame of frames) {
    const { leader, term, fact } = frame;
    const last = reigns.at(-1);
    if (last !== undefined && last.end === undefined) {
      if (last.leader === leader && last.start.term === term) continue;
      // If the page sees no node at all, the leader may well go on leading.
      if (![...frame.nodes.values()].some((node) => node.isWitness) && frame.nodes.get(last.leader)?.absence === null)
        continue;
      last.end = frame;
    }
    const isElected = last === undefined ? fact.item.type !== "CurrentState" : term > last.start.term;
    if (leader !== null) reigns.push({ leader, start: frame, isElected });
  }
  return reigns;
}

/** Tells the end of a reign. Adds the frames of the cause to `told`, because they need no incident of their own. */
function succession(
  frames: readonly Frame[],
  { leader, start, end }: Reign,
  next: Reign | undefined,
  told: Told,
): Incident | null {
  if (end === undefined) return null;
  const at = countThrough(frames, end);
  const from = Math.max(
    countThrough(frames, start),
    countThrough(frames, endOf(end.timeMs - NEAR_MS)),
    at - MAX_EVIDENCE,
  );
  const evidence = frames.slice(from, at + MAX_EVIDENCE);
  const gapMs = (next?.start.timeMs ?? Infinity) - end.timeMs;
  const near = evidence.filter(({ timeMs }) => timeMs <= end.timeMs + Math.min(gapMs, NEAR_MS));
  const gap = next !== undefined && gapMs >= 1 ? ` after ${duration(gapMs)} without a leader` : "";

  if (next !== undefined && next.leader !== leader) {
    const { term } = next.start;
    const election = find(evidence, "ElectionStarted", (e) => e.nodeId === next.leader && e.term === term);
    const isPlanned =
      election === undefined
        ? find(near, "LeadershipTransferStarted", (e) => e.to === next.leader) !== undefined
        : election.trigger === "transfer";
    if (isPlanned)
      return incident(
        next.start,
        "info",
        `${leader} handed the leadership to ${next.leader}, as planned. Term ${term} began${gap}.`,
      );
  }

  const loss = find(near, "LeadershipLost", (e) => e.nodeId === leader && e.term >= start.term)?.reason;
  const fatal = find(near, "FatalErrorRaised", (e) => e.nodeId === leader);
  const absence = end.nodes.get(leader)?.absence ?? "";
  const stall = evidence.find(
    ({ timeMs, fact: { node, item } }) =>
      node === leader &&
      item.type === "EventLoopStalled" &&
      timeMs - item.stalledMs <= end.timeMs &&
      timeMs >= end.timeMs,
  );
  const timeout = find(near, "RoleChanged", (e) => e.reason === "electionTimeout");
  const intent = INTENDED_LOSSES.get(loss ?? "");
  let cause = UNKNOWN_CAUSE;
  if (fatal !== undefined) cause = `failed (${fatal.error})`;
  else if (stall?.fact.item.type === "EventLoopStalled")
    cause = `was blocked or paused for ${duration(stall.fact.item.stalledMs)}`;
  else if (absence.startsWith("unreachable")) cause = `became ${absence}`;
  else if (intent !== undefined) cause = intent;
  else if (loss === "quorumLost") cause = "stepped down, because a majority had stopped answering";
  else if (loss === "transferFailed") cause = "stepped down, because its handover failed";
  else if (timeout !== undefined) cause = `fell silent: ${timeout.nodeId} heard no more heartbeats`;
  else if (loss === "higherTerm") cause = "stepped down, because another node had begun a newer election";

  // The peers may need several seconds to give up their connections to a silent leader.
  const later = frames.slice(at - 1, at + MAX_EVIDENCE).filter(({ timeMs }) => timeMs <= end.timeMs + 5 * NEAR_MS);
  const fate = later.find(
    ({ nodes }) => nodes.get(leader)?.absence !== null || nodes.get(leader)?.status === "follower",
  );
  for (const frame of [fate, stall]) if (frame !== undefined && cause !== UNKNOWN_CAUSE) told.set(frame, end.timeMs);
  // A leader that falls silent was gone before the nodes noticed, so the measured gap would be too short.
  const knownGap = end.fact.node === leader || absence !== "" || gapMs > NEAR_MS ? gap : "";
  let outcome = "No new leader has been elected.";
  if (next !== undefined) outcome = `${next.isElected ? victory(next) : `${next.leader} went on leading`}${knownGap}.`;
  return incident(
    end,
    (cause === intent || cause === UNKNOWN_CAUSE) && next !== undefined ? "info" : "error",
    `${leader}, the leader, ${cause}. ${outcome}`,
  );
}

const UNKNOWN_CAUSE = "stopped leading; the events that say why are missing";
const INTENDED_LOSSES: ReadonlyMap<string, string> = new Map([
  ["requested", "was asked to step down"],
  ["stopped", "was shut down"],
  ["removed", "was removed from the voters"],
  ["transferred", "began to hand over"],
]);

function victory({ leader, start }: Reign): string {
  return `${leader} won the election for term ${start.term}`;
}

/** Tells when members go away and come back. */
function* absences(frames: readonly Frame[], told: Told): Iterable<Incident> {
  const away = new Map<NodeId, { sinceMs: number | null; hasRestarted: boolean }>();
  for (const frame of frames) {
    const { node, item } = frame.fact;
    for (const [id, { absence }] of frame.nodes) {
      const gone = away.get(id);
      if (gone !== undefined && id === node && item.type === "NodeStarted") gone.hasRestarted = true;
      if (gone === undefined && absence !== null) {
        // Nodes don't start at the same moment, and a snapshot of the metrics doesn't say when a node went away.
        const isNews =
          frame.term > 0 && item.type !== "CurrentState" && !(item.type === "PeerUnreachable" && item.atStart);
        away.set(id, { sinceMs: isNews ? (told.get(frame) ?? frame.timeMs) : null, hasRestarted: false });
        if (!isNews || told.has(frame)) continue;
        if (absence === "stopped") yield incident(frame, "info", `${id} was shut down.`);
        else yield incident(frame, "warn", `${id} ${absence.startsWith("unreachable") ? "became" : "was"} ${absence}.`);
      } else if (gone !== undefined && absence === null) {
        away.delete(id);
        if (gone.sinceMs === null) continue;
        yield incident(
          frame,
          "good",
          `${id} ${gone.hasRestarted ? "restarted and is back" : "is reachable again"} after ${duration(frame.timeMs - gone.sinceMs)}.`,
        );
      }
    }
  }
}

function* memberChanges(frames: readonly Frame[]): Iterable<Incident> {
  let known: MembershipMetrics | undefined;
  for (const frame of frames) {
    const membership = frame.fact.metrics?.membership;
    if (membership === undefined || membership.committedIndex <= (known?.committedIndex ?? -1)) continue;
    const after = membership.committed;
    if (after.voters.length === 0 || after.votersOutgoing.length > 0) continue;
    const before = known?.committed ?? after;
    // A restarted node commits its old configurations again. These are no news.
    known =
      known === undefined
        ? { ...membership, committed: membership.effective, committedIndex: membership.effectiveIndex }
        : membership;
    const sentences = [
      ...after.voters.filter((id) => !before.voters.includes(id)).map((id) => `${id} became a voter`),
      ...after.learners
        .filter((id) => !before.learners.includes(id))
        .map((id) => `${id} ${before.voters.includes(id) ? "became" : "joined as"} a learner`),
      ...Object.keys(before.nodes)
        .filter((id) => !Object.hasOwn(after.nodes, id))
        .map((id) => `${id} was removed from the cluster`),
    ];
    if (sentences.length > 0) yield incident(frame, "info", `${list(sentences)}.`);
  }
}

const TOLD_ELSEWHERE: ReadonlySet<string> = new Set([
  "LeadershipLost",
  "NodeStopped",
  "FatalErrorRaised",
  "RemovedFromCluster",
]);
const WORTH_TELLING: ReadonlySet<string> = new Set([
  "StorageFreed",
  "ElectionsPaused",
  "ElectionsResumed",

  "SnapshotInstalled",
]);

/** Tells the remaining warnings and errors. */
function warnings(frames: readonly Frame[], told: Told): Incident[] {
  const groups: { first: Frame; lastMs: number }[] = [];
  const latest = new Map<string, (typeof groups)[number]>();
  for (const [i, frame] of frames.entries()) {
    const { node, item, severity } = frame.fact;
    if (told.has(frame) || (item.type === "EventLoopStalled" && item.stalledMs < MIN_STALL_MS)) continue;
    const isWrong = severity === "warn" || severity === "error";
    if (isWrong ? TOLD_ELSEWHERE.has(item.type) : !WORTH_TELLING.has(item.type)) continue;
    const ends = item.type === "PeerUnreachable" ? [node, item.peer].sort() : [node];
    if (item.type === "PeerUnreachable" || item.type === "Disconnected") {
      // A lost connection is an incident of its own only if both of its ends stay in the cluster.
      if ([frame, ...around(frames, i)].some(({ nodes }) => ends.some((id) => nodes.get(id)?.absence !== null)))
        continue;
    }
    const key = `${item.type} ${ends.join(" ")}`;
    let group = latest.get(key);
    if (group === undefined || !isWrong || frame.timeMs - group.lastMs > REPEAT_MS) {
      group = { first: frame, lastMs: 0 };
      groups.push(group);
      latest.set(key, group);
    }
    group.lastMs = frame.timeMs;
  }
  return groups.map(({ first, lastMs }) => {
    const { node, item, severity } = first.fact;
    const sentence =
      item.type === "PeerUnreachable"
        ? `${node} can't reach ${item.peer} (${plainError(item.error)})`
        : sentenceOf(first.fact).replace(/^the /, "The ").replace(/\.$/, "");
    const again = lastMs - first.timeMs >= 1000 ? ` This recurred for ${duration(lastMs - first.timeMs)}.` : "";
    return incident(first, severity === "debug" ? "info" : severity, `${sentence}.${again}`);
  });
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
  return frames
    .filter(({ fact }) => fact.item.type === type)
    .map(({ fact }) => fact.item as EventOf<K>)
    .find(fits);
}

function incident({ timeMs, order }: Moment, tone: Tone, text: string): Incident {
  return { timeMs, order, tone, text };
}
