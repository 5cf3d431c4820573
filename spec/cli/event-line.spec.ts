import { eventLine, EventPrinter } from "../../lib/cli/event-line.js";
import { colourStyle, plainStyle } from "../../lib/cli/terminal.js";
import { configurationOf } from "../../lib/core/configuration.js";
import type { EventBodies, EventType, RaftEvent } from "../../lib/core/events.js";
import { ESSENTIAL_EVENTS } from "../../lib/server/event-streams.js";

const id = (index: number, term = 2): { index: number; term: number } => ({ index, term });
const configuration = configurationOf({ a: "h:1", b: "h:2", c: "h:3" });

/** For each essential event: examples of its fields, and the text that describes them. */
const LINES: { readonly [K in EventType]?: readonly [EventBodies[K], string][] } = {
  NodeStarted: [
    [
      {
        incarnation: 1,
        role: "follower",
        votedFor: "a",
        lastLog: id(9),
        snapshot: id(0, 0),
        compacted: id(0, 0),
        committed: id(4),
        applied: id(4),
        configuration,
        configurationIndex: 1,
        committedConfiguration: configuration,
        committedConfigurationIndex: 1,
      },
      "runs as follower; log through 9@2, applied through 4, voters a b c",
    ],
  ],
  ClusterBootstrapped: [[{ configuration }, "new cluster: voters a b c"]],
  RoleChanged: [
    [{ from: "follower", to: "preCandidate", reason: "electionTimeout" }, "follower → preCandidate (election timeout)"],
  ],
  FatalErrorRaised: [[{ operation: "append", error: "EIO" }, "append: EIO"]],
  NodeStopped: [
    [{ reason: "requested" }, "stopped"],
    [{ reason: "fatalError" }, "stopped by a fatal error"],
  ],
  EventLoopStalled: [[{ stalledMs: 312.4 }, "was blocked or paused for 312 ms"]],
  QuorumCheckExtended: [[{ sleptMs: 900 }, "was paused or busy for 900 ms; the followers get more time to answer"]],
  ElectionTimeoutExtended: [
    [{ lateMs: 4000 }, "a timer was 4000 ms late, so this process may have been paused; waits longer for the leader"],
  ],
  ElectionsPaused: [[{ role: "follower" }, "starts no elections until `rxraft resume`"]],
  ElectionsResumed: [[{ role: "follower" }, "may start elections again"]],
  ElectionStarted: [[{ trigger: "timeout", lastLog: { index: 1, term: 1 } }, "campaigns (timeout)"]],
  ElectionWon: [[{ durationMs: 3.14 }, "won after 3.1 ms"]],
  ElectionLost: [[{ reason: "higherTerm" }, "lost (higher term)"]],
  NewLeader: [
    [{ leaderId: "b", previousLeaderId: "a" }, "b leads (was a)"],
    [{ leaderId: "b", previousLeaderId: null }, "b leads"],
  ],
  LeaderLost: [[{ previousLeaderId: "b" }, "no leader is known (was b)"]],
  LeadershipEstablished: [[{ commitIndex: 7 }, "a quorum follows; committed through 7"]],
  LeadershipLost: [[{ reason: "quorumLost" }, "no longer leads (quorum lost)"]],
  LeadershipTransferStarted: [[{ to: "b" }, "hands leadership to b"]],
  LeadershipTransferEnded: [
    [{ to: "b", outcome: "transferred", reason: "" }, "b has taken over"],
    [{ to: "b", outcome: "timedOut", reason: "" }, "b has not taken over (timed out)"],
    [
      { to: "b", outcome: "aborted", reason: "b is no longer a voter" },
      "b has not taken over (aborted: b is no longer a voter)",
    ],
  ],
  TransferRejected: [
    [{ to: "b", reason: "b is not a voter" }, "leadership is not handed to b: b is not a voter"],
    [{ to: null, reason: "notLeader" }, "leadership is not handed over: not leader"],
  ],
  FoundingDelayed: [[{ silent: ["b"], members: [], disagreeing: [], message: "No answer: b" }, "No answer: b"]],
  PeersIgnored: [[{ message: "Not in the cluster: d" }, "Not in the cluster: d"]],
  MemberLostData: [[{ member: "b", lost: "everything", message: "b has lost its data" }, "b has lost its data"]],
  RemovedFromCluster: [[{ message: "the cluster has removed a" }, "the cluster has removed a"]],
  MembershipRejected: [[{ reason: "no voters would be left" }, "a change was refused: no voters would be left"]],
  LearnerHeldBack: [
    [{ learner: "d", reason: "slow", rounds: 10 }, "d is not promoted: it catches up too slowly (10 slow rounds)"],
    [
      { learner: "d", reason: "quorumOutOfTouch", rounds: 1 },
      "d is not promoted: too few voters have answered recently",
    ],
  ],
  LearnerPromoted: [[{ learner: "d", index: 9 }, "d has caught up and becomes a voter"]],
  SnapshotFailed: [[{ error: "ENOSPC" }, "no snapshot: ENOSPC"]],
  SessionExpired: [
    [{ session: 7, index: 90, reason: "idle", idleMs: 60_000 }, "session 7 ended after 60000 ms idle (idle)"],
  ],
  LogTruncated: [
    [{ after: id(5), removed: 1, persisted: id(5) }, "1 uncommitted entry after 5@2 replaced by the leader's entries"],
    [
      { after: id(5), removed: 3, persisted: id(5) },
      "3 uncommitted entries after 5@2 replaced by the leader's entries",
    ],
  ],
  LogCompacted: [[{ through: id(100) }, "log deleted through 100@2"]],
  MembershipCommitted: [
    [{ configuration, index: 1 }, "voters a b c (index 1)"],
    [
      { configuration: { ...configuration, votersOutgoing: ["a"], learners: ["d", "e"] }, index: 4 },
      "voters a b c, old voters a, learners d e (index 4)",
    ],
  ],
  MembershipReverted: [[{ configuration, index: 1 }, "back to voters a b c (index 1)"]],
  PeerUnreachable: [[{ peer: "c", error: "ECONNREFUSED" }, "c is unreachable: ECONNREFUSED"]],
  PeerRecovered: [[{ peer: "c" }, "c is reachable again"]],
  SnapshotSaved: [[{ last: id(9), bytes: 1000, ms: 12 }, "through 9@2, 1000 bytes in 12 ms"]],
  SnapshotSent: [
    [{ peer: "c", outcome: "acknowledged", ms: 12 }, "c has the snapshot after 12 ms"],
    [{ peer: "c", outcome: "failed", ms: 12 }, "c did not get the snapshot (failed after 12 ms)"],
    [{ peer: "c", outcome: "leadershipLost", ms: 12 }, "c did not get the snapshot (leadership lost after 12 ms)"],
  ],
  SnapshotInstalled: [
    [
      { last: id(9), lastLog: id(9), persisted: id(9), configuration, configurationIndex: 1 },
      "state through 9@2 came from the leader",
    ],
  ],
  ApplyingStopped: [
    [
      { version: 1, neededVersion: 2, index: 7 },
      "stops applying, because its version 1 is too old; restart it with version 2",
    ],
  ],
  StorageStalled: [[{ ms: 1000 }, "a disk write has taken 1000 ms so far"]],
  CorruptionDetected: [[{ where: "log entry 7", action: "refusedToStart" }, "log entry 7; refused to start"]],
  MessageRejected: [
    [{ from: "x", reason: "wrong cluster" }, "from x: wrong cluster"],
    [{ from: null, reason: "not a frame" }, "from an unknown sender: not a frame"],
  ],
  SubscriberFailed: [[{ error: "boom", count: 1 }, "a reporter threw: boom"]],
};

describe("eventLine", () => {
  it.each(ESSENTIAL_EVENTS)("describes the essential event %s in words", (type) => {
    const lines = LINES[type] ?? [];
    expect(lines.length).toBeGreaterThan(0);
    for (const [body, text] of lines) {
      expect(eventLine(event(type, body), ["a", "b", "c"], plainStyle)).toBe(
        `12:00:01.234  a  ${type.padEnd(25)}  term 3  ${text}`,
      );
    }
  });

  it("shows the fields of all other events, even of events that only a newer version has", () => {
    expect(eventLine(event("ReadServed", { mode: "lease", count: 3 }), ["a"], plainStyle)).toBe(
      `12:00:01.234  a  ${"ReadServed".padEnd(25)}  term 3  mode="lease" count=3`,
    );
    const unknown = {
      ...event("PeerRecovered", { peer: "b" }),
      type: "Levitated",
      height: { m: 1 },
    } as unknown as RaftEvent;
    expect(eventLine(unknown, ["a"], plainStyle)).toContain(
      'Levitated                  term 3  peer="b" height={"m":1}',
    );
  });

  it("colours nodes and kinds without changing the text", () => {
    const line = eventLine(event("FatalErrorRaised", { operation: "x", error: "y" }), ["a", "b"], colourStyle);
    expect(line).toContain("\u001b[31mFatalErrorRaised");
    // eslint-disable-next-line no-control-regex -- colours are control characters
    expect(line.replace(/\u001b\[\d+m/g, "")).toBe(
      eventLine(event("FatalErrorRaised", { operation: "x", error: "y" }), ["a", "b"], plainStyle),
    );
  });

  it("aligns the names of nodes, also in notices", () => {
    const names = ["a", "node-2"];
    expect(eventLine(event("PeerRecovered", { peer: "b" }), names, plainStyle)).toContain(
      "12:00:01.234  a       PeerRecovered",
    );
    const lines: string[] = [];
    const terminal = { style: plainStyle, line: (text = "") => lines.push(text) };
    new EventPrinter(terminal, names, () => NOON).notice("node-2", "bad", "the process is gone");
    expect(lines).toEqual(["12:00:01.234  node-2  the process is gone"]);
  });
});

const NOON = new Date(2026, 0, 2, 12, 0, 1, 234).getTime();

function event(type: EventType, body: EventBodies[EventType]): RaftEvent {
  return { type, seq: 1, runId: "r", nodeId: "a", at: 5, wallTime: NOON, term: 3, ...body } as unknown as RaftEvent;
}

describe("EventPrinter", () => {
  const setup = (): { printed: string[]; printer: EventPrinter } => {
    const printed: string[] = [];
    return {
      printed,
      printer: new EventPrinter(
        { style: plainStyle, line: (text = "") => printed.push(text.slice(14)) },
        ["a", "b"],
        () => 5,
      ),
    };
  };
  const message = (
    nodeId: string,
    wallTime: number,
    leaderId: string,
  ): { id: string; event: string; data: string } => ({
    id: "r:1",
    event: "NewLeader",
    data: JSON.stringify({
      type: "NewLeader",
      seq: 1,
      runId: "r",
      nodeId,
      at: 1,
      wallTime,
      term: 1,
      leaderId,
      previousLeaderId: null,
    }),
  });
  const line = (nodeId: string, leaderId: string): string =>
    `${nodeId}  ${"NewLeader".padEnd(25)}  term 1  ${leaderId} leads`;

  it("can hold events back, and then prints them in order of time", () => {
    const { printed, printer } = setup();
    printer.hold();
    printer.message("a", message("a", 3, "a"));
    printer.message("a", message("a", 9, "b"));
    printer.message("b", message("b", 4, "a"));
    expect(printed).toEqual([]);
    printer.release();
    expect(printed).toEqual([line("a", "a"), line("b", "a"), line("a", "b")]);
  });

  it("otherwise prints each event at once", () => {
    const { printed, printer } = setup();
    printer.message("b", message("b", 9, "a"));
    printer.notice("a", "bad", "the process was ended by SIGKILL");
    expect(printed).toEqual([line("b", "a"), "a  the process was ended by SIGKILL"]);
  });

  it("prints the numbers of missed events", () => {
    const { printed, printer } = setup();
    printer.message("b", {
      id: "r:9",
      event: "EventsMissed",
      data: JSON.stringify({ type: "EventsMissed", runId: "r", nodeId: "b", from: 4, to: 9 }),
    });
    expect(printed).toEqual(["b  events 4–9 are missing, because the node has dropped them"]);
  });
});
