import { appendEntries, reportAppended } from "./commit.js";
import { type Configuration, encodeConfiguration, isMember, membersOf } from "./configuration.js";
import { Entries } from "./entries.js";
import type { Entry, Incarnation, NodeId } from "./entry.js";
import { hashOf, introduce } from "./identity.js";
import { advanceTerm, setLeader } from "./roles.js";
import type { RaftState } from "./state.js";
import { Strangers } from "./strangers.js";
import type { FoundInput } from "./turn.js";
import { awaitsReport, foundingVersions, withVersions } from "./versions.js";

/**
 * The state of a server that is founding (bootstrapping) a new cluster. The founders are the servers in the option
 * `peers`. They all introduce themselves to each other. If all of them answer and none has data, one founder writes the
 * first configuration and campaigns at once. This is always the founder whose id sorts first, so there can be only one
 * first entry. The others receive the entry from that founder. The founding waits for as long as any founder is
 * unreachable.
 *
 * Empty disks don't prove that the cluster is new. So founders first listen for a while (`firstListenMs`), and postpone
 * the founding if an existing cluster calls. That fails if they are cut off from it, or if all volumes are missing. A
 * manual founding closes this gap: it also needs a permission, which an operator gives once and which is never stored.
 */
export interface Founding {
  readonly configuration: Configuration;
  /** A hash of the ids of all founders and of the mode. The founders compare their hashes to check that they agree. */
  readonly hash: number;
  readonly isManual: boolean;
  /** True during a call of `found()`. */
  isPermitted: boolean;
  readonly strangers: Strangers;
  /** The latest introduction received from each of the other founders. */
  readonly answers: Map<NodeId, FounderAnswer>;
  /** Why the handshake with a server fails, for those that run but can't be talked to. */
  readonly handshakeErrors: Map<NodeId, string>;
  /** Until this time, this server only listens: it neither asks nor answers the other founders. */
  listenUntil: number;
  /** When to next ask the other founders to introduce themselves. */
  askAt: number;
  /** The earliest time for the next `FoundingDelayed` event. */
  reportAt: number;
  /** The message of the last `FoundingDelayed` event. */
  reported: string;
}

interface FounderAnswer {
  readonly at: number;
  /** Identifies the founder's cluster; 0 if the founder belongs to none. */
  readonly history: Incarnation;
  readonly incarnation: Incarnation;
  /** The sender's `Founding.hash`; 0 if the sender is not founding a cluster, for example because it has no `peers`. */
  readonly founders: number;
}

/** Caps the listening time, so that a very long election timeout does not stall the first start. */
const MAX_LISTEN_MS = 5000;

/** A request from an existing cluster postpones the founding by this many election timeouts. */
const POSTPONED_TIMEOUTS = 5;

/**
 * Begins to found a cluster. A server with data belongs to a cluster already, so it only reports how the option `peers`
 * differs from its stored members.
 */
export function handleFound(raft: RaftState, input: FoundInput): void {
  const { configuration, isManual = false } = input;
  if (raft.log.last.index > 0) return reportDifferences(raft, configuration);
  const hash = hashOf(configuration.voters.join() + (isManual ? " manual" : ""));
  const { electionTimeoutMaxMs } = raft.options;
  const listenUntil = raft.now + firstListenMs(raft, input);
  const reportAt = listenUntil + electionTimeoutMaxMs;
  raft.founding ??= {
    configuration,
    hash,
    isManual,
    isPermitted: false,
    strangers: new Strangers(),
    answers: new Map(),
    handshakeErrors: new Map(),
    listenUntil,
    askAt: listenUntil,
    reportAt,
    reported: "",
  };
}

/**
 * A sole founder has no peer that could object, so it listens twice as long: its members must connect anew, and may
 * call only at their next election timeout. It skips the wait if nobody can call, or if an operator decides. If it later
 * turns out to be a member of another cluster, `checkFoundedAlone` stops it.
 */
function firstListenMs(raft: RaftState, { configuration, isManual = false, mayBeCalled = false }: FoundInput): number {
  if (configuration.voters.length > 1) return listenMs(raft);
  return mayBeCalled && !isManual ? soleListenMs(raft.options.electionTimeoutMaxMs) : 0;
}

export function soleListenMs(electionTimeoutMaxMs: number): number {
  return 2 * Math.min(electionTimeoutMaxMs, MAX_LISTEN_MS);
}

export function listenMs({ options }: RaftState): number {
  return Math.min(options.electionTimeoutMaxMs, MAX_LISTEN_MS);
}

/** An old answer does not count, because its sender may have lost its data since. */
export function freshAnswerOf(raft: RaftState, { answers }: Founding, id: NodeId): FounderAnswer | undefined {
  const answer = answers.get(id);
  return answer !== undefined && raft.now - answer.at < raft.options.electionTimeoutMaxMs ? answer : undefined;
}

/**
 * Postpones the founding. `member` has called this server as a member of its cluster, for example with a request that
 * names an earlier incarnation (see `identity.ts`). So this server once belonged to a cluster, and has lost its data.
 */
export function postponeFounding(raft: RaftState, founding: Founding, member: NodeId): void {
  founding.listenUntil = raft.now + POSTPONED_TIMEOUTS * raft.options.electionTimeoutMaxMs;
  founding.askAt = founding.listenUntil;
  founding.reportAt = founding.listenUntil + raft.options.electionTimeoutMaxMs;
  const message =
    "this node has no data, but an existing cluster lists it as a member. It rejoins by itself once that cluster has a leader. " +
    "If a majority of that cluster has lost its data, run `rxraft recover --lost-majority` on a node that still has data";
  if (message === founding.reported) return;
  founding.reported = message;
  raft.emit({ type: "FoundingDelayed", term: raft.term, silent: [], members: [member], disagreeing: [], message });
}

/** Tells an operator who has edited `peers` that the edit does not change the members. */
function reportDifferences(raft: RaftState, peers: Configuration): void {
  const stored = raft.configuration;
  const added = peers.voters.filter((id) => !isMember(stored, id));
  const missing = membersOf(stored).filter((id) => !isMember(peers, id));
  const moved = peers.voters
    .filter((id) => isMember(stored, id) && stored.nodes[id]?.address !== peers.nodes[id]?.address)
    .map((id) => `${id} is stored at ${stored.nodes[id]?.address ?? ""}`);
  const relabelled = peers.voters.filter((id) =>
    Object.entries(peers.nodes[id]?.metadata ?? {}).some(
      ([key, value]) => isMember(stored, id) && stored.nodes[id]?.metadata?.[key] !== value,
    ),
  );
  const differences =
    sentence("Not in the cluster", added, "to add a member, use `rxraft member add` or changeMembership()") +
    sentence("Not in `peers`", missing, "to remove a member, use `rxraft member remove` or changeMembership()") +
    sentence(
      "Different addresses",
      moved,
      "if a stored address fails, this node dials the one in `peers`. Store each new address with `rxraft member set-address`. Only if no leader is elected, run `rxraft recover --addresses` on every node",
    ) +
    sentence("Different metadata", relabelled, "use changeMembership(), or for `http`, `rxraft member set-address`");
  if (differences === "") return;
  const message = `\`peers\` sets the members only at the first start, so this node uses its stored members.${differences}`;
  raft.emit({ type: "PeersIgnored", term: raft.term, message });
}

/** A sentence that lists some servers and says what to do; empty if there are none. */
function sentence(finding: string, servers: readonly string[], advice: string): string {
  return servers.length === 0 ? "" : ` ${finding}: ${servers.join(", ")}; ${advice}.`;
}

/** Runs at the end of each turn during the founding. Polls the other founders, and founds the cluster if it can. */
export function continueFounding(raft: RaftState, founding: Founding): void {
  if (raft.log.last.index > 0) {
    raft.founding = null; // another founder was first, or a leader has added this server to its cluster
    return;
  }
  // An empty server joins the cluster of the first leader that contacts it. If that leader loses its disk before it has
  // replicated any entry, the cluster is gone. So after a long silence, this server forgets the cluster.
  const isLeaderGone = raft.now - raft.lastLeaderContactAt > 2 * raft.options.electionTimeoutMaxMs;
  if (isLeaderGone && raft.restoring === null) {
    raft.joinedHistory = 0;
    // Forget the leader too, so that no more calls are forwarded to it. That server may be in another cluster by now.
    // It would still accept the calls, because they would carry the `history` 0, which `isForeign` never rejects.
    setLeader(raft, null);
  }
  if (raft.now < founding.listenUntil) return;
  const { voters } = founding.configuration;
  const others = voters.filter((id) => id !== raft.id);
  const answerOf = (id: NodeId): FounderAnswer | undefined => freshAnswerOf(raft, founding, id);
  const isFirst = others.every((id) => raft.id < id);
  const silent = others.filter((id) => answerOf(id) === undefined || (isFirst && awaitsReport(raft, id)));
  const members = others.filter((id) => (answerOf(id)?.history ?? 0) !== 0);
  const disagreeing = others.filter((id) => {
    const answer = answerOf(id);
    if (answer?.history !== 0) return false;
    // `founders` is 0 for a server that was started without `peers`. Such a server never writes the first entry. So
    // it blocks the founding if it is the founder that must write the entry: the founder whose id sorts first.
    return answer.founders === 0 ? voters.every((other) => id <= other) : answer.founders !== founding.hash;
  });
  const isComplete = silent.length + members.length + disagreeing.length === 0;
  const isHeldBack = founding.isManual && !founding.isPermitted;
  // A server that follows a leader is about to join that leader's cluster, or to refuse it.
  const isFree = raft.joinedHistory === 0;
  if (isComplete && !isHeldBack && isFree && isFirst) return found(raft, founding);
  if ((!isComplete || isHeldBack) && raft.now >= founding.reportAt)
    reportDelay(raft, founding, { silent, members, disagreeing });
  if (raft.now < founding.askAt) return;
  founding.askAt = raft.now + raft.options.heartbeatIntervalMs;
  for (const id of others) introduce(raft, id, true);
}

function reportDelay(
  raft: RaftState,
  founding: Founding,
  founders: Readonly<Record<"silent" | "members" | "disagreeing", NodeId[]>>,
): void {
  const { handshakeErrors } = founding;
  const absent = founders.silent.filter((id) => !handshakeErrors.has(id));
  const failed = founders.silent.flatMap((id) => (absent.includes(id) ? [] : `${id} (${handshakeErrors.get(id)})`));
  const message =
    `this node has no data, and bootstraps a cluster only ${founding.isManual ? "on request, and " : ""}when all its \`peers\` answer and have no data either.` +
    (founding.isManual ? ` ${adviceForManual(founding)}.` : "") +
    sentence(
      "Refused, because their clusters have none of the other `peers` at the same address",
      [...founding.strangers.refused.values()],
      "if such a cluster is a stranger, correct this node's address there; if it is the right one, start this node without `peers`",
    ) +
    sentence("No answer", absent, "start them, or check their addresses") +
    sentence("Failed handshake", failed, "check their addresses, and the secret or the certificates on both sides") +
    sentence("Different `peers` or `founding`", founders.disagreeing, "give all peers the same list and mode") +
    sentence(
      "In a cluster already",
      founders.members,
      "if this node was a member, the leader will take it back; otherwise add it with `rxraft member add` or changeMembership()",
    );
  founding.reportAt = raft.now + raft.options.electionTimeoutMaxMs;
  if (message === founding.reported) return;
  founding.reported = message;
  raft.emit({ type: "FoundingDelayed", term: raft.term, ...founders, message });
}

export function adviceForManual({ configuration: { voters } }: Founding): string {
  return `If the cluster has never existed, bootstrap it once: run \`rxraft init\` or call found() on ${voters[0] ?? ""}. Otherwise check that the data directories are mounted, and wait for its leader`;
}

/**
 * Writes the first entry of the cluster: a configuration that lists each founder's incarnation (the number that
 * identifies its data, see `identity.ts`).
 */
function found(raft: RaftState, { configuration, answers }: Founding): void {
  const incarnations: Record<NodeId, Incarnation> = { [raft.id]: raft.incarnation };
  for (const [id, { incarnation }] of answers) incarnations[id] = incarnation;
  const founded = withVersions(configuration, foundingVersions(raft, configuration));
  const first: Configuration = { ...founded, identity: { history: raft.incarnation, incarnations } };
  const entry: Entry = { index: 1, term: 1, kind: "configuration", payload: encodeConfiguration(first) };
  raft.founding = null;
  if (raft.term === 0) advanceTerm(raft, 1, null, "election");
  const entries = Entries.of([entry]);
  appendEntries(raft, entries);
  reportAppended(raft, entries, "membership");
  raft.emit({ type: "ClusterBootstrapped", term: raft.term, configuration: first });
  // Term 1 had no election, so don't count it as a failed one. Otherwise `waitForSlowDisks` would delay the campaign.
  raft.termsWithoutLeader = 0;
  raft.electionDeadline = raft.now;
}
