import type { ApplicationEventBodies } from "../../lib/core/application-events.js";
import type { EventType, RaftEvent } from "../../lib/core/events.js";
import { EVENT_SCENARIOS, type EventScenario } from "../support/event-scenarios.js";
import { EVENT_TYPES } from "../support/events.js";

/** These need files, so spec/open/directory-v2/directories.integration.spec.ts and spec/node/disk-use.integration.spec.ts check them. */
type OnFiles = "DataMigrated" | "StorageMeasured";
/** These need a port, so secret.integration.spec.ts and certificate-expiry.integration.spec.ts in spec/system/scenarios check them. */
type OnTcp = "ExposureChanged" | "CertificateExpiryChanged";
/** Needs a wrong clock, so spec/store/time/context.integration.spec.ts checks it. */
type OfClocks = "ClockDiffers";
/** These need SQLite, so the tests in spec/sqlite check them. */
type OfSqlite = "ChangedOver" | "TransactionDiverged" | "SqliteVersionsChanged" | "TimersNotMigrated";

/** The scenario in which a real node publishes each kind of event. The compiler asks for an entry for each new kind. */
const REACHED_BY: Readonly<
  Record<Exclude<EventType, OnFiles | OnTcp | OfClocks | OfSqlite | keyof ApplicationEventBodies>, EventScenario>
> = {
  NodeStarted: "a cluster starts, is given commands and queries, and stops",
  ClusterBootstrapped: "a cluster is founded late, and a server loses its data",
  FoundingDelayed: "a cluster is founded late, and a server loses its data",
  MemberLostData: "a cluster is founded late, and a server loses its data",
  ElectionDelayed: "two nodes start from old copies of their disks",
  HistoryConflictChanged: "a node is restored beside the old cluster",
  PeersIgnored: "a server is removed while it is isolated",
  RemovedFromCluster: "a server is removed while it is isolated",
  RoleChanged: "a cluster starts, is given commands and queries, and stops",
  VersionsChanged: "a cluster starts, is given commands and queries, and stops",
  NodeStopped: "a cluster starts, is given commands and queries, and stops",
  ElectionTimeoutElapsed: "a cluster starts, is given commands and queries, and stops",
  PreVoteStarted: "a cluster starts, is given commands and queries, and stops",
  PreVoteConcluded: "a cluster starts, is given commands and queries, and stops",
  ElectionStarted: "a cluster starts, is given commands and queries, and stops",
  VoteGranted: "a cluster starts, is given commands and queries, and stops",
  VoteReceived: "a cluster starts, is given commands and queries, and stops",
  ElectionWon: "a cluster starts, is given commands and queries, and stops",
  TermAdvanced: "a cluster starts, is given commands and queries, and stops",
  HardStatePersisted: "a cluster starts, is given commands and queries, and stops",
  NewLeader: "a cluster starts, is given commands and queries, and stops",
  LeadershipAcquired: "a cluster starts, is given commands and queries, and stops",
  LeadershipEstablished: "a cluster starts, is given commands and queries, and stops",
  LeadershipLost: "a cluster starts, is given commands and queries, and stops",
  LeaseChanged: "a cluster starts, is given commands and queries, and stops",
  LatestLog: "a cluster starts, is given commands and queries, and stops",
  EntriesPersisted: "a cluster starts, is given commands and queries, and stops",
  CommitAdvanced: "a cluster starts, is given commands and queries, and stops",
  EntriesApplied: "a cluster starts, is given commands and queries, and stops",
  ReplicationStarted: "a cluster starts, is given commands and queries, and stops",
  ReplicationStopped: "a cluster starts, is given commands and queries, and stops",
  ReplicationStateChanged: "a cluster starts, is given commands and queries, and stops",
  ReplicationProgressed: "a cluster starts, is given commands and queries, and stops",
  PeerContacted: "a cluster starts, is given commands and queries, and stops",
  QuorumAcknowledged: "a cluster starts, is given commands and queries, and stops",
  ProposalsAccepted: "a cluster starts, is given commands and queries, and stops",
  ProposalsCommitted: "a cluster starts, is given commands and queries, and stops",
  ProposalForwarded: "a cluster starts, is given commands and queries, and stops",
  TracedProposalAnswered: "a cluster starts, is given commands and queries, and stops",
  ProposalRejected: "a cluster starts, is given commands and queries, and stops",
  ReadServed: "a cluster starts, is given commands and queries, and stops",
  LeaderLost: "a leader is isolated with proposals in its log, and comes back",
  LogTruncated: "a leader is isolated with proposals in its log, and comes back",
  AppendRejected: "a node that lost its disk needs compacted entries",
  ProposalsDropped: "a leader is isolated with proposals in its log, and comes back",
  PeerUnreachable: "a leader is isolated with proposals in its log, and comes back",
  PeerRecovered: "a leader is isolated with proposals in its log, and comes back",
  VoteRejected: "a follower loses its leader and requests votes",
  ElectionLost: "no vote reaches its candidate",
  EventLoopStalled: "a process is suspended",
  ElectionTimeoutExtended: "a process is suspended",
  QuorumCheckExtended: "a process is suspended",
  ApplyingStopped: "a command needs a newer state machine",
  StorageFull: "a disk fills up, and gets space again",
  NodeUnfit: "a disk fills up, and gets space again",
  NodeFit: "a disk fills up, and gets space again",
  StorageFreed: "a disk fills up, and gets space again",
  StorageStalled: "a disk hangs, and then fails",
  FatalErrorRaised: "a disk hangs, and then fails",
  DataRepaired: "a bit flips in the snapshot of a running node",
  CorruptionDetected: "a bit flips in the log of a stopped node",
  MembershipAppended: "a node with an empty store is added",
  MembershipCommitted: "a node with an empty store is added",
  SnapshotSent: "a node that lost its disk needs compacted entries",
  SubscriberFailed: "a reporter throws",
  MembershipReverted:
    "two unknown leaders write a configuration, replace it, send an invalid commit index, flood the node, and send a damaged snapshot",
  MessageRejected:
    "two unknown leaders write a configuration, replace it, send an invalid commit index, flood the node, and send a damaged snapshot",
  MessagesDropped:
    "two unknown leaders write a configuration, replace it, send an invalid commit index, flood the node, and send a damaged snapshot",
  SnapshotReceived:
    "two unknown leaders write a configuration, replace it, send an invalid commit index, flood the node, and send a damaged snapshot",
  SnapshotStarted: "a snapshot fails, the next one succeeds, and a node that was isolated receives it",
  SnapshotFailed: "a snapshot fails, the next one succeeds, and a node that was isolated receives it",
  SnapshotSaved: "a snapshot fails, the next one succeeds, and a node that was isolated receives it",
  SnapshotInstalled: "a snapshot fails, the next one succeeds, and a node that was isolated receives it",
  LogCompacted: "a snapshot fails, the next one succeeds, and a node that was isolated receives it",
  ElectionsPaused: "a server joins and is promoted, a change is refused, and leadership is transferred",
  ElectionsResumed: "a server joins and is promoted, a change is refused, and leadership is transferred",
  LearnerHeldBack: "the promotion of a learner would leave the cluster without a quorum",
  LearnerPromoted: "a server joins and is promoted, a change is refused, and leadership is transferred",
  MembershipRejected: "a server joins and is promoted, a change is refused, and leadership is transferred",
  LeadershipTransferStarted: "a server joins and is promoted, a change is refused, and leadership is transferred",
  TransferRejected: "a server joins and is promoted, a change is refused, and leadership is transferred",
  LeadershipTransferEnded: "a server joins and is promoted, a change is refused, and leadership is transferred",
  SessionOpened: "one client session is opened, another one expires, and the first one is closed",
  SessionExpired: "one client session is opened, another one expires, and the first one is closed",
  SessionClosed: "one client session is opened, another one expires, and the first one is closed",
  ComparisonChanged: "a member restarts with an edited reducer",
  StatesDiffer: "a member restarts with an edited reducer",
  StateNotCompared: "a reducer gets the context too late, a backup is taken, and `comparable` throws",
  BackupInDoubt: "a reducer gets the context too late, a backup is taken, and `comparable` throws",
  ActionLacksTime: "a reducer gets the context too late, a backup is taken, and `comparable` throws",
  InitialIgnored: "`initial` changes, first without a migration, then with a wrong one, then with the right one",
  MigrationFailed: "`initial` changes, first without a migration, then with a wrong one, then with the right one",
  StateMigrated: "`initial` changes, first without a migration, then with a wrong one, then with the right one",
};

describe("every kind of event", () => {
  const published = new Map<string, readonly RaftEvent[]>();

  beforeAll(async () => {
    for (const [scene, play] of Object.entries(EVENT_SCENARIOS)) published.set(scene, await play());
  });

  const typesIn = (scene: string): Set<string> => new Set(published.get(scene)?.map(({ type }) => type));

  test.each(Object.entries(REACHED_BY))("%s is published when %s", (type, scene) => {
    expect(typesIn(scene)).toContain(type);
  });

  test("every published event is of a known kind and has its node, its run and its time", () => {
    const isValid = ({ type, seq, runId, nodeId, at, wallTime, term }: RaftEvent): boolean =>
      EVENT_TYPES.includes(type) &&
      runId.startsWith(`${nodeId}-`) &&
      seq > 0 &&
      wallTime - at === 1_700_000_000_000 &&
      term >= 0;
    for (const events of published.values()) expect(events.filter((event) => !isValid(event))).toEqual([]);
  });
});
