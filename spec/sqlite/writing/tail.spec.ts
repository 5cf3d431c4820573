import { MAX_TAIL } from "../../../lib/base/node-hook.js";
import type { Entry } from "../../../lib/core/entry.js";
import { InvariantError } from "../../../lib/core/invariant.js";
import { TailFeed } from "../../../lib/node/engine/tail-feed.js";
import { Tail } from "../../../lib/sqlite/writing/tail.js";
import { valueCodec } from "../../../lib/sqlite/entries/calls.js";

const tableAt = (head: string) => ({ head, neededVersion: 0, hasAnswerFor: () => false });

function entryOf(index: number, term: number, after: string, head: string, kind = "effect", more = {}): Entry {
  const command = { kind, seed: head, writes: [[0, [], 1]] };
  return {
    kind: "command",
    index,
    term,
    payload: valueCodec.encode({ type: "plain", command, basis: { after, head }, ...more }),
  };
}

describe("the tail of a database's log", () => {
  let verdicts: string[];
  let tail: Tail;
  beforeEach(() => {
    verdicts = [];
    tail = new Tail(valueCodec, ({ head }, isStale) => verdicts.push(`${head} ${isStale ? "is stale" : "applies"}`));
  });

  it("tells each verdict once, whether it is foreseen or not", () => {
    tail.add([entryOf(1, 1, "a", "b"), entryOf(2, 1, "a", "c")]);
    tail.forecast(tableAt("a"));
    expect(tail.forecast(tableAt("a"))).toMatchObject({ head: "b", effects: [{ seed: "b" }] });
    tail.noteApplied({ after: "a", head: "b" }, false, { index: 1, term: 1 });
    tail.noteApplied({ after: "b", head: "d" }, false, { index: 2, term: 2 });
    expect(verdicts).toEqual(["b applies", "c is stale", "d applies"]);
  });

  it("corrects a wrong forecast, unless the entry has a bid", () => {
    tail.add([entryOf(1, 1, "x", "b", "probe"), entryOf(2, 1, "b", "c")]);
    tail.forecast(tableAt("a"));
    tail.noteApplied({ after: "x", head: "b" }, false, { index: 1, term: 1 });
    tail.noteApplied({ after: "b", head: "c", turn: ["a", 50, "always"] }, false, { index: 2, term: 1 });
    expect(verdicts).toEqual(["b is stale", "c is stale", "b applies"]);
  });

  it("has no forecast beyond an entry of a later release", () => {
    tail.add([entryOf(1, 1, "a", "b", "effect", { format: 1_000 })]);
    expect(tail.forecast(tableAt("a"))).toBeNull();
  });

  it("forgets the entries that a new leader replaces", () => {
    tail.add([entryOf(1, 1, "a", "b"), entryOf(2, 1, "b", "c"), entryOf(3, 1, "c", "d")]);
    tail.add([entryOf(1, 1, "a", "b"), entryOf(2, 2, "b", "e")]);
    expect(tail.forecast(tableAt("a"))).toMatchObject({ head: "e", effects: [{ seed: "b" }, { seed: "e" }] });
  });

  it("asserts that its entries are in order", () => {
    tail.add([entryOf(2, 1, "a", "b"), entryOf(1, 1, "b", "c")]);
    expect(() => tail.forecast(tableAt("a"))).toThrow(InvariantError);
  });

  it("asserts that no uncommitted write leads back to the applied head", () => {
    tail.add([entryOf(1, 1, "a", "b"), entryOf(2, 1, "b", "a")]);
    expect(() => tail.forecast(tableAt("a"))).toThrow(InvariantError);
  });

  it("repeats no entry that a snapshot has brought", () => {
    tail.add([entryOf(1, 1, "a", "b"), entryOf(2, 1, "b", "c")]);
    expect(tail.forecast(tableAt("b"))).toMatchObject({ head: "c", effects: [{ seed: "c" }] });
  });

  it.each(["migration", "changeover", "probe"])(
    "has no forecast until a %s that changes the head is applied",
    (kind) => {
      tail.add([entryOf(1, 1, "a", "b", kind), entryOf(2, 1, "b", "c")]);
      expect([tail.forecast(tableAt("a")), verdicts]).toEqual([null, []]);
      tail.noteApplied({ after: "a", head: "b" }, false, { index: 1, term: 1 });
      expect(tail.forecast(tableAt("b"))).toMatchObject({ head: "c" });
    },
  );
});

describe("the feed of the unapplied entries", () => {
  /** Returns the indexes that the listener gets for each state of the log. */
  function shownOf(...states: [appliedIndex: number, terms: number[], bytes?: number][]): number[][] {
    let shown: number[];
    const feed = new TailFeed((entries) => (shown = entries.map(({ index }) => index)));
    return states.map(([appliedIndex, terms, bytes = 1]) => {
      const all = terms.map((term, at): Entry => ({
        kind: "command",
        index: at + 1,
        term,
        payload: new Uint8Array(bytes),
      }));
      shown = [];
      feed.follow({
        appliedIndex,
        lastIndex: terms.length,
        termAt: (index) => terms[index - 1],
        entries: (from, to, maxBytes) => all.slice(from - 1, to).slice(0, Math.max(1, maxBytes / bytes)),
      });
      return shown;
    });
  }

  it("shows each entry once, and all again after a truncation", () => {
    expect(shownOf([1, [1, 1]], [1, [1, 1]], [1, [1, 1, 1]], [1, [1, 1, 2]])).toEqual([[2], [], [3], [2, 3]]);
  });

  it("stays within its bounds while nothing is applied", () => {
    const terms = Array<number>(100).fill(1);
    expect(shownOf([0, terms], [0, terms], [2, terms]).map(({ length }) => length)).toEqual([MAX_TAIL.entries, 0, 2]);
    expect(shownOf([0, terms, MAX_TAIL.bytes / 2], [0, terms, MAX_TAIL.bytes / 2])).toEqual([[1, 2], []]);
    expect(shownOf([0, terms, MAX_TAIL.bytes + 1])).toEqual([[]]);
  });
});
