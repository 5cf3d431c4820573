import { type Configuration, configurationOf } from "../../lib/core/configuration.js";
import { type LogId, ORIGIN, type Term } from "../../lib/core/entry.js";
import type { EventOf, EventType, RaftEvent, RaftEventBody } from "../../lib/core/events.js";
import type { BodyOf } from "../../lib/events/metrics-rules.js";

/** Three voters: a, b and c. */
export const THREE_VOTERS: Configuration = configurationOf({ a: "a:1", b: "b:1", c: "c:1" });

/** An example of every event type, in term 1. */
const EXAMPLES: { readonly [K in EventType]: Omit<BodyOf<K>, "type" | "term"> } = {
  NodeStarted: {
    incarnation: 1,
    role: "follower",
    votedFor: null,
    lastLog: ORIGIN,
    snapshot: ORIGIN,
    compacted: ORIGIN,
    committed: ORIGIN,
    applied: ORIGIN,
    configuration: THREE_VOTERS,
    configurationIndex: 0,
    committedConfiguration: THREE_VOTERS,
    committedConfigurationIndex: 0,
  },
  FoundingDelayed: { silent: ["b"], members: [], disagreeing: [], message: "No answer: b" },
  PeersIgnored: { message: "Not in the cluster: d" },
  ClusterBootstrapped: { configuration: THREE_VOTERS },
  RoleChanged: { from: "follower", to: "candidate", reason: "electionTimeout" },
  FatalErrorRaised: { operation: "append", error: "disk is full" },
  NodeStopped: { reason: "requested" },
  EventLoopStalled: { stalledMs: 120 },
  ElectionTimeoutElapsed: { timeoutMs: 200 },
  ElectionTimeoutExtended: { lateMs: 900 },
  QuorumCheckExtended: { sleptMs: 900 },
  ElectionsPaused: { role: "follower" },
  ElectionsResumed: { role: "follower" },
  PreVoteStarted: { forTerm: 2, lastLog: ORIGIN },
  PreVoteConcluded: { granted: true, by: ["a", "b"], against: [] },
  ElectionStarted: { trigger: "timeout", lastLog: ORIGIN },
  VoteGranted: { to: "b", forTerm: 1, preVote: false },
  VoteRejected: { to: "b", forTerm: 1, preVote: false, reason: "logBehind" },
  VoteReceived: { from: "b", granted: true, preVote: false },
  ElectionWon: { durationMs: 12 },
  ElectionLost: { reason: "timeout" },
  TermAdvanced: { from: 0, to: 1, cause: "election" },
  HardStatePersisted: { persistedTerm: 1, votedFor: "a" },
  NewLeader: { leaderId: "a", previousLeaderId: null },
  LeaderLost: { previousLeaderId: "a" },
  LeadershipAcquired: { noopIndex: 1 },
  LeadershipEstablished: { commitIndex: 1 },
  LeadershipLost: { reason: "higherTerm" },
  LeaseChanged: { valid: true },
  LatestLog: { logId: { index: 1, term: 1 }, first: 1, count: 1, bytes: 32, checksum: 7, origin: "proposal" },
  EntriesPersisted: { through: { index: 1, term: 1 }, ioMs: 2 },
  LogTruncated: { after: ORIGIN, removed: 1, persisted: ORIGIN },
  AppendRejected: { from: "b", reason: "logMismatch", conflict: ORIGIN },
  CommitAdvanced: { from: 0, to: { index: 1, term: 1 } },
  EntriesApplied: { from: 1, to: { index: 1, term: 1 }, applyMs: 1 },
  LogCompacted: { through: { index: 1, term: 1 } },
  MembershipAppended: { configuration: THREE_VOTERS, index: 1, entryTerm: 1, joint: false },
  MembershipCommitted: { configuration: THREE_VOTERS, index: 1 },
  MemberLostData: { member: "b", lost: "everything", message: "b has lost its data" },
  RemovedFromCluster: { message: "the cluster has removed a" },
  MembershipRejected: { reason: "another change is under way" },
  LearnerHeldBack: { learner: "d", reason: "slow", rounds: 10 },
  LearnerPromoted: { learner: "d", index: 9 },
  LeadershipTransferStarted: { to: "b" },
  TransferRejected: { to: "z", reason: "z is not a voter" },
  LeadershipTransferEnded: { to: "b", outcome: "transferred", reason: "" },
  SnapshotStarted: { trigger: "policy", last: { index: 9, term: 1 } },
  SnapshotFailed: { error: "disk full" },
  MembershipReverted: { configuration: THREE_VOTERS, index: 0 },
  ReplicationStarted: { peer: "b", next: 2 },
  ReplicationStopped: { peer: "b", reason: "leadershipLost" },
  ReplicationStateChanged: { peer: "b", state: "replicate" },
  ReplicationProgressed: { peer: "b", matched: 1, next: 2, inFlight: 0 },
  PeerContacted: { peer: "b", rttMs: 0.5 },
  PeerUnreachable: { peer: "b", error: "connection refused", atStart: false },
  PeerRecovered: { peer: "b" },
  QuorumAcknowledged: { round: 1, since: 90 },
  SnapshotSaved: { last: { index: 1, term: 1 }, bytes: 100, ms: 3 },
  SnapshotSent: { peer: "b", outcome: "acknowledged", ms: 5 },
  SnapshotReceived: { from: "b", last: { index: 9, term: 1 }, receivedBytes: 50, bytes: 100 },
  SnapshotInstalled: {
    last: { index: 9, term: 1 },
    lastLog: { index: 9, term: 1 },
    persisted: { index: 9, term: 1 },
    configuration: THREE_VOTERS,
    configurationIndex: 4,
  },
  ProposalsAccepted: { count: 2, first: 1 },
  ProposalForwarded: { to: "b", outcome: "accepted", ms: 2 },
  TracedProposalAnswered: {
    from: "b",
    traceparent: `00-${"a".repeat(32)}-${"b".repeat(16)}-01`,
    index: 3,
    refusal: null,
    ms: 1,
  },
  ProposalRejected: { count: 1, reason: "notLeader", leaderHint: null },
  ProposalsDropped: { count: 1, reason: "superseded" },
  ProposalsCommitted: { count: 1, commitMs: 4 },
  ReadServed: { mode: "linearizable", count: 3 },
  SessionOpened: { session: 7 },
  SessionExpired: { session: 7, index: 9, reason: "idle", idleMs: 60_001 },
  SessionClosed: { session: 7, index: 9 },
  StorageFull: { error: "ENOSPC" },
  NodeUnfit: { reason: "storageStalled" },
  NodeFit: {},
  StorageFreed: {},
  ApplyingStopped: { version: 1, neededVersion: 2, index: 7 },
  StorageStalled: { ms: 700 },
  CorruptionDetected: { where: "log", action: "stopped" },
  MessageRejected: { from: "b", reason: "unknown type" },
  MessagesDropped: { count: 5, queue: "outbound" },
  SubscriberFailed: { error: "boom", count: 1 },
};

/** Every event type, in the order of `EXAMPLES`. */
export const EVENT_TYPES = Object.keys(EXAMPLES) as EventType[];

/** An event as the core emits it: the example of its type, with some fields replaced. */
export function body<K extends EventType>(type: K, fields: Partial<BodyOf<K>> = {}): RaftEventBody {
  return { term: 1, ...EXAMPLES[type], ...fields, type } as unknown as RaftEventBody;
}

/** A published event. `at` is 10 × `seq`, so that tests are easy to read. */
export function event<K extends EventType>(seq: number, type: K, fields: Partial<BodyOf<K>> = {}): EventOf<K> {
  return stamped(body(type, fields), seq) as unknown as EventOf<K>;
}

/** Returns published events of one run of node `a`. Their sequence numbers start at `firstSeq` and have no gap. */
export function stampedAll(bodies: readonly RaftEventBody[], firstSeq = 1): RaftEvent[] {
  return bodies.map((each, i) => stamped(each, firstSeq + i));
}

export function stamped(each: RaftEventBody, seq: number): RaftEvent {
  return { ...each, seq, runId: "run-1", nodeId: "a", at: 10 * seq, wallTime: 1_700_000_000_000 + seq };
}

/** The events that node `a` emits when it becomes the leader of a term, from its campaign to a valid lease. */
export function electedIn(term: Term, noop: LogId = { index: term, term }): RaftEventBody[] {
  return [
    body("TermAdvanced", { term, from: term - 1, to: term }),
    body("ElectionStarted", { term }),
    body("RoleChanged", { term, from: "follower", to: "candidate", reason: "electionTimeout" }),
    body("HardStatePersisted", { term, persistedTerm: term, votedFor: "a" }),
    body("ElectionWon", { term }),
    body("RoleChanged", { term, from: "candidate", to: "leader", reason: "electionWon" }),
    body("NewLeader", { term, leaderId: "a", previousLeaderId: null }),
    body("LeadershipAcquired", { term, noopIndex: noop.index }),
    body("ReplicationStarted", { term, peer: "b", next: noop.index }),
    body("ReplicationStarted", { term, peer: "c", next: noop.index }),
    body("LatestLog", { term, logId: noop, first: noop.index, origin: "noop" }),
    body("CommitAdvanced", { term, from: noop.index - 1, to: noop }),
    body("QuorumAcknowledged", { term }),
    body("LeadershipEstablished", { term, commitIndex: noop.index }),
    body("LeaseChanged", { term, valid: true }),
  ];
}

/** The events that node `a` emits when it stops leading. By default, a higher term is the reason. */
export function deposedIn(term: Term, reason: "higherTerm" | "quorumLost" | "stopped" = "higherTerm"): RaftEventBody[] {
  return [
    body("LeaseChanged", { term, valid: false }),
    body("LeadershipLost", { term, reason }),
    body("RoleChanged", { term, from: "leader", to: "follower", reason: "higherTerm" }),
    body("LeaderLost", { term, previousLeaderId: "a" }),
  ];
}
