import type { Append, RaftMessage } from "../../lib/core/messages.js";
import { CoreCluster, entryOf } from "../support/core-cluster.js";
import { ledByA } from "../support/core-membership.js";
import { snapshotFrom } from "../support/core-snapshots.js";

/** Every server has committed index 1 in term 1 and indexes 2–7 in term 2. */
function committedThrough7(): CoreCluster {
  const cluster = ledByA();
  cluster.propose("a", "v", "w", "x", "y", "z");
  cluster.runFor(50);
  cluster.take();
  return cluster;
}

const append = (fields: Partial<Append>): Append => ({
  type: "append",
  term: 9,
  round: 1,
  previous: { index: 1, term: 1 },
  commit: 0,
  entries: [],
  ...fields,
});
const entries = (first: number, last: number, term: number): Append["entries"] =>
  Array.from({ length: last - first + 1 }, (_, i) => entryOf(first + i, term));

describe("A follower whose committed entries contradict the leader’s log", () => {
  it.each<[string, Append, string]>([
    [
      "entries that end before the commit index",
      append({ entries: entries(2, 4, 8) }),
      "b, the leader of term 9, has term 8 at index 4, but this server has committed term 2 at this index",
    ],
    [
      "entries that end after the commit index",
      append({ entries: entries(2, 9, 8) }),
      "b, the leader of term 9, has term 8 at index 7, but this server has committed term 2 at this index",
    ],
    [
      "an append without entries, whose previous entry is before the commit index",
      append({ previous: { index: 3, term: 8 } }),
      "b, the leader of term 9, has term 8 at index 3, but this server has committed term 2 at this index",
    ],
    [
      "new entries, whose previous entry is at the commit index",
      append({ previous: { index: 7, term: 8 }, entries: entries(8, 9, 8) }),
      "b, the leader of term 9, has term 8 at index 7, but this server has committed term 2 at this index",
    ],
    [
      "entries whose term begins earlier than in its own log",
      append({ previous: { index: 0, term: 0 }, entries: entries(1, 7, 2) }),
      "b, the leader of term 9, has term 2 at index 1, but this server has committed term 1 at this index",
    ],
    [
      "entries whose term begins later than in its own log",
      append({ previous: { index: 2, term: 1 }, entries: entries(3, 7, 2) }),
      "b, the leader of term 9, has term 1 at index 2, but this server has committed term 2 at this index",
    ],
    [
      "the leader’s word that it has no entry at the commit index",
      append({ previous: { index: 7, term: 0 } }),
      "b, the leader of term 9, has no entry at index 7, but this server has committed term 2 at this index",
    ],
  ])("stops when it receives %s", (_, message, reason) => {
    const cluster = committedThrough7();
    expect(cluster.status("c").committed).toEqual({ index: 7, term: 2 });
    expect(() => cluster.inject("b", "c", message)).toThrow(reason);
    expect(cluster.wire).toEqual([]);
  });

  it.each(["entries", "a snapshot"])("stops when it receives %s of a later term than it has compacted", (kind) => {
    const cluster = committedThrough7();
    for (const id of ["b", "c"]) cluster.step(id, ...cluster.node(id).compact(7));
    const chunk = snapshotFrom(cluster, "b");
    const snapshot = { ...chunk, term: 9, snapshot: { ...chunk.snapshot, last: { index: 4, term: 8 } } };
    expect(() =>
      cluster.inject("b", "c", kind === "entries" ? append({ entries: entries(2, 4, 8) }) : snapshot),
    ).toThrow(
      "b, the leader of term 9, has term 8 at index 4, but this server has committed at most term 2 at this index",
    );
    expect(cluster.wire).toEqual([]);
  });

  it("stops when it receives a snapshot that ends after the commit index, but in an earlier term", () => {
    const cluster = committedThrough7();
    cluster.step("b", ...cluster.node("b").compact(7, { snapshotOnly: true }));
    const chunk = snapshotFrom(cluster, "b");
    const foreign = { ...chunk, term: 9, snapshot: { ...chunk.snapshot, last: { index: 40, term: 1 } } };
    expect(() => cluster.inject("b", "c", foreign)).toThrow(
      "b, the leader of term 9, has term 1 at index 40, but this server has committed term 2 at index 7",
    );
    expect(cluster.wire).toEqual([]);
  });

  it("stops when it receives a snapshot that ends before the commit index", () => {
    const cluster = committedThrough7();
    cluster.step("b", ...cluster.node("b").compact(7, { snapshotOnly: true }));
    const chunk = snapshotFrom(cluster, "b");
    const foreign = { ...chunk, term: 9, snapshot: { ...chunk.snapshot, last: { index: 6, term: 8 } } };
    expect(() => cluster.inject("b", "c", foreign)).toThrow(
      "b, the leader of term 9, has term 8 at index 6, but this server has committed term 2 at this index",
    );
    expect(cluster.wire).toEqual([]);
  });
});

describe("A follower that receives entries that it has already committed", () => {
  it.each<[string, RaftMessage]>([
    ["a late duplicate of an append", append({ entries: entries(2, 5, 2) })],
    ["an append in which only the last entry is new", append({ entries: [...entries(2, 7, 2), entryOf(8, 9)] })],
    [
      "an append without entries, whose previous entry is before the commit index",
      append({ previous: { index: 2, term: 2 } }),
    ],
  ])("acknowledges %s", (_, message) => {
    const cluster = committedThrough7();
    cluster.inject("b", "c", message);
    cluster.persist("c");
    expect(cluster.sent("appendReply", { from: "c" }).at(-1)?.matched).toBeGreaterThanOrEqual(7);
  });

  it("acknowledges entries that it has compacted", () => {
    const cluster = committedThrough7();
    cluster.step("c", ...cluster.node("c").compact(6));
    expect(cluster.status("c").compacted.index).toBe(6);
    cluster.inject("b", "c", append({ entries: entries(2, 5, 2) }));
    cluster.persist("c");
    expect(cluster.sent("appendReply", { from: "c" }).at(-1)?.matched).toBe(7);
  });
});

const firstAppend = (fields: Partial<Append> = {}): Append => ({
  type: "append",
  term: 2,
  round: 1,
  previous: { index: 1, term: 1 },
  commit: 0,
  entries: [entryOf(2, 2)],
  ...fields,
});

describe("acknowledging the first entries of a term", () => {
  // Figure 2: a server sends no reply before its term is durable.
  it("takes one reply if term and entries become durable in one write", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", firstAppend());
    cluster.persist("b");
    expect(cluster.wire).toMatchObject([{ to: "a", message: { type: "appendReply", term: 2, round: 1, matched: 2 } }]);
  });

  it("takes two replies if the term becomes durable first; the first one lets the leader send more appends", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", { type: "heartbeat", term: 2, round: 1, commit: 0 });
    cluster.inject("a", "b", firstAppend());
    cluster.persist("b", 1);
    expect(cluster.take().map(({ message }) => message)).toMatchObject([{ type: "appendReply", matched: 1 }]);
    cluster.persist("b");
    expect(cluster.wire).toMatchObject([{ message: { type: "appendReply", matched: 2 } }]);
  });

  it("doesn’t include entries of an older leader that become durable together with the new term", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", firstAppend());
    cluster.inject("c", "b", firstAppend({ term: 3, entries: [] }));
    cluster.persist("b");
    expect(cluster.wire).toMatchObject([{ to: "c", message: { type: "appendReply", term: 3, matched: 1 } }]);
  });
});

describe("A follower that holds an entry of an older term at the commit index of a heartbeat", () => {
  it("commits the entry only after an append has shown that the leader has the same entry", () => {
    const cluster = ledByA();
    cluster.runFor(50);
    cluster.inject("a", "c", append({ term: 2, previous: { index: 2, term: 2 }, entries: entries(3, 3, 2) }));
    cluster.persist("c");
    const heartbeat: RaftMessage = { type: "heartbeat", term: 9, round: 1, commit: 3 };
    cluster.inject("b", "c", heartbeat);
    cluster.persist("c");
    expect(cluster.status("c")).toMatchObject({ leaderId: "b", lastLog: { index: 3 }, committed: { index: 2 } });
    cluster.inject("b", "c", append({ previous: { index: 3, term: 2 } }));
    cluster.inject("b", "c", heartbeat);
    expect(cluster.status("c").committed).toEqual({ index: 3, term: 2 });
  });
});
