import { EVENT_TYPES, isEventType } from "../../lib/events/text.js";
import { describeEvent, type RaftEvent, severityOf } from "../../lib/index.js";
import { body } from "../support/events.js";

const on = (fields: object): RaftEvent =>
  ({ seq: 1, runId: "r", nodeId: "a", at: 0, wallTime: 0, ...fields, term: 3 }) as RaftEvent;

describe("the sentence and the severity of an event", () => {
  it.each(EVENT_TYPES)("%s has a sentence without identifiers or missing values", (type) => {
    const event = on(body(type));
    if ("message" in event) expect(describeEvent(event)).toBe(event.message);
    else expect(describeEvent(event)).toMatch(/^(?!.*(undefined|null|NaN|\[object|=|[a-z][A-Z]))\S+ \S+/);
    expect(["debug", "info", "warn", "error"]).toContain(severityOf(event));
  });

  it.each([
    [
      "info",
      "a no longer leads, because the leadership was handed over",
      body("LeadershipLost", { reason: "transferred" }),
    ],
    [
      "warn",
      "a no longer leads, because a majority has stopped answering",
      body("LeadershipLost", { reason: "quorumLost" }),
    ],
    ["info", "a stopped, because it was asked to", body("NodeStopped", { reason: "requested" })],
    ["error", "a stopped, because it had a fatal error", body("NodeStopped", { reason: "fatalError" })],
    ["info", "b leads again", body("NewLeader", { leaderId: "b", previousLeaderId: "b" })],
    ["info", "b leads in place of a", body("NewLeader", { leaderId: "b", previousLeaderId: "a" })],
    ["info", "a won the election after 3.1 ms", body("ElectionWon", { durationMs: 3.14 })],
    ["warn", "a can't reach c: ECONNREFUSED", body("PeerUnreachable", { peer: "c", error: "ECONNREFUSED" })],
    [
      "debug",
      "a would not vote for b, because it still hears from a leader",
      body("VoteRejected", { to: "b", preVote: true, reason: "leaderAlive" }),
    ],
    [
      "warn",
      "b has not taken over from a, because the time ran out",
      body("LeadershipTransferEnded", { to: "b", outcome: "timedOut", reason: "" }),
    ],
    [
      "info",
      "a can't hand the leadership to b: b is not a voter",
      body("TransferRejected", { to: "b", reason: "b is not a voter" }),
    ],
    [
      "info",
      "a removed the uncommitted entries 6 to 8, because the leader's log differs",
      body("LogTruncated", { after: { index: 5, term: 2 }, removed: 3 }),
    ],
    ["info", "a lost the election: eclipse", { type: "ElectionLost", reason: "eclipse" }],
  ])("%s: %s", (severity, sentence, fields) => {
    expect([severityOf(on(fields)), describeEvent(on(fields))]).toEqual([severity, sentence]);
  });

  it.each(["Levitated", "constructor", "__proto__"])("lists the fields of the unknown kind %s", (type) => {
    const event = on({ type, height: { m: 1 } });
    expect([isEventType(type), severityOf(event), describeEvent(event)]).toEqual([
      false,
      "debug",
      `a reports ${type} height={"m":1}`,
    ]);
  });
});
