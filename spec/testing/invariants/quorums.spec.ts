import { type Configuration, configurationOf, encodeConfiguration } from "../../../lib/core/configuration.js";
import { type Entry, type NodeId, ORIGIN } from "../../../lib/core/entry.js";
import type { RaftEventBody } from "../../../lib/core/events.js";
import { Entries } from "../../../lib/core/entries.js";
import { EntryList } from "../../../lib/core/entry-list.js";
import { ServerRecord, ShadowLog } from "../../../lib/testing/invariants.js";
import { AgreedLog, decisionsOverlap, isQuorum } from "../../../lib/testing/invariants/agreed-log.js";
import { Quorums } from "../../../lib/testing/invariants/protocol.js";

const OLD = configurationOf({ a: "", b: "", c: "" });
const NEW = configurationOf({ c: "", d: "", e: "" });
const JOINT: Configuration = { ...NEW, votersOutgoing: OLD.voters, nodes: { ...OLD.nodes, ...NEW.nodes } };
const TERM = 2;

const entryOf = (index: number, configuration: Configuration | null = null): Entry => ({
  index,
  term: TERM,
  kind: configuration === null ? "command" : "configuration",
  payload: configuration === null ? Uint8Array.of(index) : encodeConfiguration(configuration),
});

/** A leader `a` with these entries in its log. `onDisk` is the number of entries on the disk of each server. */
function world(entries: readonly Entry[], onDisk: Readonly<Record<NodeId, number>>) {
  const log = new AgreedLog();
  const servers = new Map<NodeId, ServerRecord>();
  for (const id of ["a", "b", "c", "d", "e"]) {
    const held = new EntryList(1);
    held.add(Entries.of(entries.slice(0, onDisk[id] ?? 0)));
    servers.set(
      id,
      new ServerRecord(id, {
        incarnation: 1,
        hardState: { term: TERM, votedFor: "a" },
        compacted: ORIGIN,
        entries: held,
        lastLog: held.at(held.next - 1) ?? ORIGIN,
        snapshot: null,
      }),
    );
  }
  const quorums = new Quorums(log, servers);
  const run = { inForce: OLD, log: new ShadowLog(ORIGIN, entries) };
  const turn = (...events: RaftEventBody[]): void =>
    quorums.observeTurn(servers.get("a") as ServerRecord, run, { role: "leader" }, { output: { events } });
  const commit = (to: number): void =>
    turn({ type: "CommitAdvanced", term: TERM, from: log.commitIndex, to: { index: to, term: TERM } });
  const append = (index: number, configuration: Configuration): void =>
    turn({
      type: "MembershipAppended",
      term: TERM,
      configuration,
      index,
      entryTerm: TERM,
      joint: configuration.votersOutgoing.length > 0,
    });
  return { quorums, servers, run, turn, commit, append, log };
}

describe("isQuorum returns", () => {
  test.each([
    ["true for a majority of three voters", OLD, "ab", true],
    ["false for one of three voters", OLD, "ad", false],
    ["false for one of two voters", configurationOf({ a: "", b: "" }), "a", false],
    ["false for the old majority alone in a joint configuration", JOINT, "ab", false],
    ["false for the new majority alone in a joint configuration", JOINT, "de", false],
    ["true for both majorities in a joint configuration", JOINT, "bcd", true],
    ["false for a configuration without voters", configurationOf({}), "", false],
  ])("%s", (_name, configuration, holders, expected) => {
    expect(isQuorum(configuration, (id) => holders.includes(id))).toBe(expected);
  });
});

describe("a new configuration", () => {
  test.each([
    ["may have other learners", OLD, { ...OLD, learners: ["d"] }, true],
    ["may be joint, with the previous voters as the old half", OLD, JOINT, true],
    ["may be the new half of a joint configuration", JOINT, NEW, true],
    ["must not be the old half of a joint configuration", JOINT, OLD, false],
    ["must not replace the voters without a joint configuration in between", OLD, NEW, false],
    ["must not be joint with an old half that differs from the previous voters", NEW, JOINT, false],
    ["must not be joint after another joint configuration", JOINT, { ...OLD, votersOutgoing: NEW.voters }, false],
  ])("%s", (_name, before, after, isLawful) => {
    const check = (): void => decisionsOverlap("a", before, { index: 2, configuration: after });
    if (isLawful) expect(check).not.toThrow();
    else expect(check).toThrow("old and new configuration never decide independently (§6)");
  });
});

describe("the latest configuration in the leader's log decides", () => {
  const entries = [entryOf(1, OLD), entryOf(2, JOINT), entryOf(3)];

  test("a leader must not commit with the old majority alone in a joint configuration", () => {
    const { commit, append } = world(entries, { a: 3, b: 3 });
    commit(1);
    append(2, JOINT);
    expect(() => commit(2)).toThrow(
      "commits are of the own term and durable on a majority (§5.3, §5.4.2): entry 2 of term 2 is on the disks of a, b alone, in {c d e from a b c}",
    );
  });

  test("in a joint configuration, an older entry needs both majorities, too", () => {
    const { commit, append } = world(entries, { a: 3, b: 3 });
    append(2, JOINT);
    expect(() => commit(1)).toThrow("durable on a majority");
  });

  test("an entry that is committed before the joint configuration is appended needs only the old majority", () => {
    const { turn } = world(entries, { a: 1, b: 1 });
    const committed: RaftEventBody = { type: "CommitAdvanced", term: TERM, from: 0, to: { index: 1, term: TERM } };
    expect(() =>
      turn(committed, {
        type: "MembershipAppended",
        term: TERM,
        configuration: JOINT,
        index: 2,
        entryTerm: TERM,
        joint: true,
      }),
    ).not.toThrow();
  });

  test("in a joint configuration, a leader needs the votes of both majorities", () => {
    const { turn, append, servers } = world(entries, {});
    append(2, JOINT);
    for (const id of ["b", "c"]) servers.get(id)?.votes.set(TERM, "a");
    const elected: RaftEventBody = { type: "LeadershipAcquired", term: TERM, noopIndex: 4 };
    expect(() => turn(elected)).toThrow(
      "leaders are elected by a majority (§5.2, §6): a becomes leader of term 2 in {c d e from a b c}",
    );
    servers.get("d")?.votes.set(TERM, "a");
    expect(() => turn(elected)).not.toThrow();
  });
});

describe("committed entries survive", () => {
  const entries = [entryOf(1, OLD), entryOf(2, JOINT), entryOf(3), entryOf(4, NEW)];

  test("when the new majority has them and the leader has appended the new configuration", () => {
    const { commit, append, quorums, log } = world(entries, { a: 4, b: 2, c: 3, d: 3 });
    append(2, JOINT);
    commit(2);
    append(4, NEW);
    commit(3);
    expect(log.configurations.newest.index).toBe(2);
    expect(() => quorums.committedEntriesSurvive()).not.toThrow();
  });

  test("but not when the new majority loses an entry, even if every old voter has it", () => {
    const { commit, append, quorums, servers } = world(entries, { a: 4, b: 4, c: 3, d: 3 });
    append(2, JOINT);
    commit(2);
    append(4, NEW);
    commit(3);
    servers.get("d")?.image.entries.truncateAfter(2);
    expect(() => quorums.committedEntriesSurvive()).toThrow(
      "committed entries survive (§5.4): entry 3 of term 2 is on the disks of a, b, c alone, in {c d e}",
    );
  });
});
