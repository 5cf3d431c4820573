import { configurationOf } from "../../../lib/core/configuration.js";
import type { EventType, RaftEventBody } from "../../../lib/core/events.js";
import { reduceMetrics } from "../../../lib/events/metrics-fold.js";
import { initialMetrics, type RaftMetrics } from "../../../lib/events/metrics.js";
import { body, deposedIn, electedIn, event, EVENT_TYPES, stampedAll, THREE_VOTERS } from "../../support/events.js";

const log = (index: number, term = 1) => ({ index, term });
const TWO = configurationOf({ a: "a:1", b: "b:1" });
const LEADING = [body("NodeStarted", { term: 0 }), ...electedIn(1)];

function after(...bodies: readonly RaftEventBody[]): RaftMetrics {
  return stampedAll(bodies).reduce(reduceMetrics, initialMetrics());
}

/** How each kind of event changes a leader's metrics: the fields that change, with their new values. */
const EFFECTS: Partial<Record<EventType, Record<string, unknown>>> = {
  NodeStarted: { role: "follower", votedFor: null, lastLog: log(0, 0), committed: log(0, 0) },
  RoleChanged: { role: "candidate" },
  FatalErrorRaised: { runningState: "failed", fatalError: "append: disk is full" },
  NodeStopped: { runningState: "stopped" },
  EventLoopStalled: { eventLoopStallMaxMs: 120 },
  ElectionsPaused: { electionsPaused: true },
  ElectionStarted: { "counters.electionsStarted": 2 },
  ElectionWon: { "counters.electionsWon": 2 },
  ElectionLost: { "counters.electionsLost": 1 },
  TermAdvanced: { leaderId: null },
  LeaderLost: { leaderId: null },
  LeadershipAcquired: { leadership: { term: 1, sinceAt: 170, noopIndex: 1, established: false, leaseValid: false } },
  LeadershipLost: { leadership: null, replication: {}, lastQuorumAckAt: null },
  EntriesPersisted: { persisted: log(1), "latencies.append": { count: 1, sumMs: 2, maxMs: 2, lastMs: 2 } },
  LogTruncated: { lastLog: log(0, 0), "counters.entriesTruncated": 1 },
  EntriesApplied: { applied: log(1), "latencies.apply": { count: 1, sumMs: 1, maxMs: 1, lastMs: 1 } },
  LogCompacted: { compacted: log(1) },
  MembershipAppended: { "membership.effectiveIndex": 1 },
  MembershipCommitted: { "membership.committedIndex": 1 },
  ReplicationStarted: { "replication.b.next": 2 },
  ReplicationStopped: { "replication.b": undefined },
  ReplicationStateChanged: { "replication.b.state": "replicate" },
  ReplicationProgressed: { "replication.b.matched": 1, "replication.b.next": 2 },
  PeerContacted: { "replication.b.lastContactAt": 170, "replication.b.rttMs": 0.5 },
  PeerUnreachable: { unreachable: { b: "connection refused" } },
  SnapshotSaved: { snapshot: log(1) },
  SnapshotSent: { "counters.snapshotsSent": 1 },
  SnapshotInstalled: {
    lastLog: log(9),
    persisted: log(9),
    committed: log(9),
    applied: log(9),
    snapshot: log(9),
    compacted: log(9),
    "membership.effectiveIndex": 4,
    "membership.committedIndex": 4,
    "counters.snapshotsReceived": 1,
  },
  ProposalsAccepted: { "counters.proposalsAccepted": 2, pendingProposals: 2 },
  ProposalForwarded: {
    "counters.proposalsForwarded": 1,
    "latencies.forward": { count: 1, sumMs: 2, maxMs: 2, lastMs: 2 },
  },
  ProposalRejected: { "counters.proposalsRejected": 1 },
  ProposalsDropped: { "counters.proposalsDropped": 1, pendingProposals: -1 },
  ProposalsCommitted: {
    "counters.proposalsCommitted": 1,
    pendingProposals: -1,
    "latencies.commit": { count: 1, sumMs: 4, maxMs: 4, lastMs: 4 },
  },
  ReadServed: { "counters.readsServed": 3 },
  SessionOpened: { "counters.sessionsOpened": 1 },
  SessionExpired: { "counters.sessionsExpired": 1 },
  StorageFull: { isStorageFull: true },
  NodeUnfit: { unfitReason: "storageStalled" },
  NodeFit: { unfitReason: null },
  ComparisonChanged: {
    comparison: {
      verdict: "equal",
      time: 0,
      equalIndex: 9,
      difference: null,
      outvoted: [],
      changedReplays: [],
      unchecked: {},
    },
  },
  SqliteVersionsChanged: { sqliteConflict: "the members run different versions of SQLite: 3.51.2 on a, 3.53.0 on b" },
  CertificateExpiryChanged: { certificateExpiryTime: 2_000_000_000_000 },
  ExposureChanged: { exposedAddress: "0.0.0.0:7101" },
  HistoryConflictChanged: { foreignPeers: ["b", "c"] },
  StorageMeasured: { storage: { logBytes: 262_144, snapshotBytes: 0, stateBytes: 0 } },
  StorageFreed: { isStorageFull: false },
  VersionsChanged: {
    versions: { own: { machine: 0, format: 0 }, agreed: { machine: 1, format: 1 }, heldBackBy: ["c"] },
  },
  ApplyingStopped: { isOutdated: true },
  RemovedFromCluster: { isRemoved: true },
  BackupTaken: { "application.lastBackupTime": 1_700_000_000_000 },
  StorageStalled: { "counters.storageStalls": 1 },
  MessageRejected: { "counters.messagesRejected": 1 },
  MessagesDropped: { "counters.messagesDropped": 5 },
  SubscriberFailed: { "counters.subscriberErrors": 1 },
  LocksChanged: { "application.locksGranted": 1 },
  LockExpired: { "application.locksExpired": 1 },
  ActionsRefused: { "application.actionsRefused": 2 },
  TimersFired: { "application.timersFired": 3, "application.timersFailed": 1 },
  TablesCounted: {
    "application.locks": 1,
    "application.claims": 2,
    "application.schedules": 1,
    "application.sessions": 1,
    "application.fullness": 0.0002,
  },
  PipeStarted: {},
  PipesMeasured: { "application.pipes": [expect.objectContaining({ name: "webhook", backlog: 2 })] },
  SlotsOverdue: { "application.overdueSlots": 1 },
  StreamsChanged: { "application.streams": 1 },
  RequestsDenied: { "application.requestsDenied.unauthorized": 1 },
  WritesShed: { "application.writesShed": 3 },
  CallsEnded: {
    "application.calls.write.done": 2,
    "application.calls.write.totalMs": 8,
    "application.calls.write.answeredWithinMs": Object.fromEntries(
      [1, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000].map((limitMs) => [limitMs, limitMs < 4 ? 0 : 2]),
    ),
  },
  ConnectionChanged: { "application.connection": "live" },
  OwnLocksChanged: { "application.locksHeld": 1 },
  LockLost: { "application.locksLost": 1 },
  JobStarted: { "application.jobsStarted": 1 },
  JobEnded: { "application.jobsFinished": 1 },
};

/** The problem that the example of a kind raises. */
const RAISED: Partial<Record<EventType, string>> = {
  HistoryConflictChanged: "twoClusters",
  FatalErrorRaised: "nodeFailed",
  ClockDiffers: "clockWrong",
  TermAdvanced: "leaderUnknown",
  LeaderLost: "leaderUnknown",
  RemovedFromCluster: "removed",
  PeerUnreachable: "memberUnreachable",
  StorageFull: "diskFull",
  NodeUnfit: "diskStalled",
  ApplyingStopped: "outdated",
  ExposureChanged: "portExposed",
  SlotsOverdue: "slotOverdue",
  SqliteVersionsChanged: "sqliteVersionsDiffer",
};

describe("the effect of each kind of event on the metrics", () => {
  test.each(EVENT_TYPES)("%s changes the expected metrics and no others", (type) => {
    const before = after(...LEADING);
    const changed = after(...LEADING, body(type, {}));
    const effects = EFFECTS[type] ?? {};
    const expected = Object.entries(effects).reduce<unknown>(
      (value, [path, to]) => replaced(value, path.split("."), to),
      {
        ...before,
        seq: changed.seq,
        problems: type in RAISED ? [expect.objectContaining({ code: RAISED[type] })] : [],
      },
    );
    expect(changed).toEqual(expected);
  });

  test("a leader's contact ends a removal", () => {
    expect(after(...LEADING, body("RemovedFromCluster", {}), body("NewLeader", {})).isRemoved).toBe(false);
  });

  test("NodeFit ends what NodeUnfit began", () => {
    expect(after(...LEADING, body("NodeUnfit", {}), body("NodeFit", {})).unfitReason).toBeNull();
  });

  test("a node that has stopped is stale, and has no locks of its own and no streams", () => {
    const busy = [body("ConnectionChanged", {}), body("OwnLocksChanged", {}), body("StreamsChanged", {})];
    const { application } = after(...LEADING, ...busy, body("NodeStopped", {}));
    expect(application).toMatchObject({ connection: "stale", locksHeld: 0, streams: 0 });
  });

  test("NodeStarted sets every metric that a node restores from its disk", () => {
    const metrics = after(
      body("NodeStarted", {
        term: 7,
        role: "learner",
        votedFor: "b",
        lastLog: log(20, 6),
        snapshot: log(10, 3),
        compacted: log(8, 2),
        committed: log(11, 4),
        applied: log(10, 3),
        configuration: THREE_VOTERS,
        configurationIndex: 15,
        committedConfiguration: TWO,
        committedConfigurationIndex: 4,
      }),
    );
    expect(metrics).toMatchObject({
      nodeId: "a",
      runId: "run-1",
      runningState: "running",
      role: "learner",
      term: 7,
      persistedTerm: 7,
      votedFor: "b",
      lastLog: log(20, 6),
      persisted: log(20, 6),
      snapshot: log(10, 3),
      compacted: log(8, 2),
      committed: log(11, 4),
      applied: log(10, 3),
      membership: { effective: THREE_VOTERS, effectiveIndex: 15, committed: TWO, committedIndex: 4 },
    });
  });

  test("a leader’s metrics show its leadership and each peer", () => {
    const metrics = after(...LEADING, body("PeerContacted", { peer: "c", rttMs: 2 }));
    expect(metrics.leadership).toEqual({ term: 1, sinceAt: 90, noopIndex: 1, established: true, leaseValid: true });
    expect(Object.keys(metrics.replication)).toEqual(["b", "c"]);
    expect(metrics.replication["c"]).toEqual({
      state: "probe",
      matched: 0,
      next: 1,
      inFlight: 0,
      lastContactAt: 170,
      rttMs: 2,
    });
    expect(metrics.lastQuorumAckAt).toBe(90);
  });

  test("when a leadership ends, the metrics of this leadership are removed", () => {
    expect(after(...LEADING, ...deposedIn(1))).toMatchObject({
      role: "follower",
      leadership: null,
      leaderId: null,
      lastQuorumAckAt: null,
    });
    const late = after(
      ...LEADING,
      ...deposedIn(1),
      body("PeerContacted"),
      body("ReplicationProgressed"),
      body("ReplicationStateChanged"),
      body("LeaseChanged"),
    );
    expect(late.replication).toEqual({});
    expect(late.leadership).toBeNull();
  });

  test("a failed node stays failed when it stops, and fatalError stays", () => {
    const metrics = after(body("NodeStarted"), body("FatalErrorRaised"), body("NodeStopped", { reason: "fatalError" }));
    expect(metrics).toMatchObject({ runningState: "failed", fatalError: "append: disk is full" });
  });

  test("pending proposals are the accepted ones that are neither committed nor dropped", () => {
    const metrics = after(
      body("ProposalsAccepted", { count: 10 }),
      body("ProposalsCommitted", { count: 4 }),
      body("ProposalsDropped", { count: 3 }),
      body("ProposalRejected", { count: 2 }),
    );
    expect(metrics.pendingProposals).toBe(3);
  });

  test("latencies have the count, the sum, the maximum and the last value", () => {
    const metrics = after(
      body("EntriesPersisted", { ioMs: 2 }),
      body("EntriesPersisted", { ioMs: 9 }),
      body("EntriesPersisted", { ioMs: 4 }),
    );
    expect(metrics.latencies.append).toEqual({ count: 3, sumMs: 15, maxMs: 9, lastMs: 4 });
  });

  test("MembershipReverted restores the configuration before the truncated one", () => {
    const appended = [body("NodeStarted"), body("MembershipAppended", { configuration: TWO, index: 5 })];
    expect(after(...appended).membership).toMatchObject({ effective: TWO, effectiveIndex: 5, committedIndex: 0 });
    const reverted = after(...appended, body("MembershipReverted", { configuration: THREE_VOTERS, index: 2 }));
    expect(reverted.membership).toMatchObject({
      effective: THREE_VOTERS,
      effectiveIndex: 2,
      committed: THREE_VOTERS,
      committedIndex: 0,
    });
  });

  test("a snapshot that ends before the effective configuration does not commit this configuration", () => {
    const metrics = after(
      body("NodeStarted"),
      body("SnapshotInstalled", { configuration: TWO, configurationIndex: 12, lastLog: log(12) }),
    );
    expect(metrics.membership).toMatchObject({
      effective: TWO,
      effectiveIndex: 12,
      committed: THREE_VOTERS,
      committedIndex: 0,
    });
  });

  test("a snapshot does not lower the commit index", () => {
    const metrics = after(body("NodeStarted"), body("CommitAdvanced", { to: log(30) }), body("SnapshotInstalled"));
    expect(metrics.committed).toEqual(log(30));
  });

  test("a peer is unreachable until it recovers", () => {
    expect(
      after(body("PeerUnreachable"), body("PeerUnreachable", { peer: "c", error: "reset" }), body("PeerRecovered"))
        .unreachable,
    ).toEqual({ c: "reset" });
    expect(
      after(
        body("NodeStarted"),
        body("PeerUnreachable", { peer: "c" }),
        body("MembershipAppended", { configuration: TWO }),
      ).unreachable,
    ).toEqual({}); // c was removed, so it no longer counts as unreachable
    const quiet = after(body("NodeStarted"));
    expect(reduceMetrics(quiet, event(2, "PeerRecovered")).unreachable).toBe(quiet.unreachable);
  });

  test("a failed snapshot transfer does not count as sent", () => {
    expect(after(body("SnapshotSent", { outcome: "failed" })).counters.snapshotsSent).toBe(0);
  });

  test("the longest stall of the event loop is kept", () => {
    expect(
      after(body("EventLoopStalled", { stalledMs: 300 }), body("EventLoopStalled", { stalledMs: 20 }))
        .eventLoopStallMaxMs,
    ).toBe(300);
  });
});

function replaced(value: unknown, path: readonly string[], to: unknown): unknown {
  const [head, ...rest] = path;
  if (head === undefined) return to;
  const object = value as Record<string, unknown>;
  return { ...object, [head]: replaced(object[head], rest, to) };
}
