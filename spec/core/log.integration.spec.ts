import assert from "node:assert/strict"; // for the inner loops, because each `expect` takes 0.1 ms
import * as fc from "fast-check";
import { Entries } from "../../lib/core/entries.js";
import { EntryList } from "../../lib/core/entry-list.js";
import { entriesBytes, type Entry, entryBytes } from "../../lib/core/entry.js";
import { InvariantError } from "../../lib/core/invariant.js";
import { RaftLog, TermRuns } from "../../lib/core/log.js";
import { Run } from "../../lib/core/run.js";

/** A model of `RaftLog`: a plain array. */
class NaiveLog {
  entries: Entry[] = [];
  compacted = { index: 0, term: 0 };
  /** `RaftLog` must have all entries from this index on in memory. Earlier entries may be missing there. */
  kept = 1;

  get last(): { index: number; term: number } {
    const { index, term } = this.entries[this.entries.length - 1] ?? this.compacted;
    return { index, term };
  }

  termAt(index: number): number | undefined {
    return index === this.compacted.index
      ? this.compacted.term
      : this.entries.find((entry) => entry.index === index)?.term;
  }

  slice(from: number, to: number, maxBytes: number): Entry[] {
    const found = this.entries.filter(({ index }) => index >= from && index <= to);
    while (found.length > 1 && found.reduce((sum, entry) => sum + entryBytes(entry), 0) > maxBytes) found.pop();
    return found;
  }

  findConflictByTerm(index: number, term: number): { index: number; term: number } {
    const known = [this.compacted, ...this.entries].filter((entry) => entry.index <= index && entry.term <= term);
    const { index: at, term: found } = known[known.length - 1] ?? { index: 0, term: 0 };
    return { index: at, term: found };
  }
}

type Change =
  | { readonly type: "append"; readonly sizes: number[]; readonly termStep: number }
  | { readonly type: "truncate" | "compact" | "trim"; readonly share: number };

const change: fc.Arbitrary<Change> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({
      type: fc.constant("append" as const),
      sizes: fc.array(fc.nat(60), { minLength: 1, maxLength: 12 }),
      termStep: fc.nat(2),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      type: fc.constantFrom("truncate" as const, "compact" as const, "trim" as const),
      share: fc.double({ min: 0, max: 1, noNaN: true }),
    }),
  },
);

function make(log: RaftLog, naive: NaiveLog, what: Change): void {
  const { compacted, last } = naive;
  if (what.type === "append") {
    const term = last.term + what.termStep + (last.term === 0 ? 1 : 0);
    const entries = what.sizes.map((size, i): Entry => ({
      index: last.index + 1 + i,
      term,
      kind: "command",
      payload: new Uint8Array(size),
    }));
    log.append(Entries.of(entries));
    naive.entries.push(...entries);
    return;
  }
  const index = compacted.index + Math.round(what.share * (last.index - compacted.index));
  const term = naive.termAt(index) ?? 0;
  if (what.type === "truncate") {
    log.truncateAfter(index);
    naive.entries = naive.entries.filter((entry) => entry.index <= index);
    naive.kept = Math.min(naive.kept, index + 1);
  } else if (what.type === "compact") {
    log.compact(index);
    naive.entries = naive.entries.filter((entry) => entry.index > index);
    naive.compacted = { index, term };
  } else {
    log.trimCache(index, what.share * 200);
    naive.kept = Math.max(naive.kept, index + 1);
  }
}

function expectSame(
  log: RaftLog,
  naive: NaiveLog,
  query: { from: number; length: number; bytes: number; term: number },
): void {
  const { compacted, last } = naive;
  assert.deepEqual({ index: log.last.index, term: log.last.term }, last);
  assert.deepEqual(log.compacted, compacted);
  for (let index = compacted.index - 1; index <= last.index + 1; index += 1)
    assert.equal(log.termAt(index), naive.termAt(index));
  const from = compacted.index + 1 + query.from;
  const to = Math.min(from + query.length, last.index);
  for (const maxBytes of [query.bytes, Infinity, query.bytes]) {
    const found = from > to ? [] : (log.slice(from, to, maxBytes)?.toArray() ?? null);
    if (found !== null) assert.deepEqual(found, naive.slice(from, to, maxBytes));
    else expect(from).toBeLessThan(naive.kept);
  }
  expect(log.findConflictByTerm(from, query.term)).toMatchObject(naive.findConflictByTerm(from, query.term));
}

describe("RaftLog", () => {
  it("has the same entries as an array after any appends, truncations, compactions and trims", async () => {
    const query = fc.record({ from: fc.nat(20), length: fc.nat(8), bytes: fc.nat(300), term: fc.nat(12) });
    await fc.assert(
      fc.property(fc.array(fc.tuple(change, query), { maxLength: 40 }), (steps) => {
        const log = new RaftLog();
        const naive = new NaiveLog();
        for (const [what, asked] of steps) {
          make(log, naive, what);
          expectSame(log, naive, asked);
        }
      }),
      { numRuns: 400 },
    );
  });

  it("removes a batch from memory only as a whole, and only if enough newer entries stay", () => {
    const log = new RaftLog();
    for (const first of [1, 11])
      log.append(
        Entries.of(
          Array.from({ length: 10 }, (_, i) => ({
            index: first + i,
            term: 1,
            kind: "command" as const,
            payload: new Uint8Array(68),
          })),
        ),
      );
    log.trimCache(9, 0);
    log.trimCache(20, 1001);
    expect(log.slice(1, 20, Infinity)).toHaveLength(20);
    log.trimCache(20, 1000);
    expect(log.slice(10, 20, Infinity)).toBeNull();
    expect(log.slice(11, 20, Infinity)).toHaveLength(10);
    expect(log.termAt(10)).toBe(1);
  });

  it("returns the same object for the same slice, and a new one after a truncation", () => {
    const log = new RaftLog();
    for (let index = 1; index <= 3; index += 1)
      log.append(Entries.of([{ index, term: 1, kind: "noop", payload: new Uint8Array(0) }]));
    const first = log.slice(2, 3, 1000);
    expect(log.slice(2, 3, 1000)).toBe(first);
    log.truncateAfter(2);
    log.append(Entries.of([{ index: 3, term: 2, kind: "noop", payload: new Uint8Array(0) }]));
    expect(
      log
        .slice(2, 3, 1000)
        ?.toArray()
        .map(({ term }) => term),
    ).toEqual([1, 2]);
  });

  it("knows the terms of a restored log, but has no entries in memory", () => {
    const log = new RaftLog();
    log.restore({ index: 10, term: 2 }, { index: 20, term: 4 }, [
      { term: 2, first: 11 },
      { term: 4, first: 15 },
    ]);
    expect([9, 10, 11, 14, 15, 20, 21].map((index) => log.termAt(index))).toEqual([
      undefined,
      2,
      2,
      2,
      4,
      4,
      undefined,
    ]);
    expect(log.slice(11, 20, 1000)).toBeNull();
    log.append(Entries.of([{ index: 21, term: 4, kind: "noop", payload: new Uint8Array(0) }]));
    expect(log.slice(21, 21, 1000)).toHaveLength(1);
    expect(log.findConflictByTerm(20, 3)).toEqual({ index: 14, term: 2 });
    expect(log.findConflictByTerm(20, 1)).toEqual({ index: 0, term: 0 });
  });

  it.each([
    [
      "a gap",
      (log: RaftLog) => log.append(Entries.of([{ index: 3, term: 1, kind: "noop", payload: new Uint8Array(0) }])),
    ],
    [
      "an older term",
      (log: RaftLog) => log.append(Entries.of([{ index: 2, term: 0, kind: "noop", payload: new Uint8Array(0) }])),
    ],
    ["truncation past the end", (log: RaftLog) => log.truncateAfter(2)],
    ["`idAt` past the end", (log: RaftLog) => log.idAt(2)],
    ["compaction past the end", (log: RaftLog) => log.compact(2)],
  ])("throws an InvariantError at %s", (_what, broken) => {
    const log = new RaftLog();
    log.append(Entries.of([{ index: 1, term: 1, kind: "noop", payload: new Uint8Array(0) }]));
    expect(() => broken(log)).toThrow(InvariantError);
  });
});

function entries(first: number, sizes: readonly number[]): Entry[] {
  return sizes.map((size, i) => ({ index: first + i, term: 1, kind: "command", payload: new Uint8Array(size) }));
}

function zeros(count: number): number[] {
  return new Array<number>(count).fill(0);
}

/** Returns the first entries that fit into `maxBytes` together, and always at least one entry. */
function within(maxBytes: number, found: readonly Entry[]): readonly Entry[] {
  let end = found.length;
  while (end > 1 && entriesBytes(found.slice(0, end)) > maxBytes) end -= 1;
  return found.slice(0, end);
}

type Step =
  | { readonly type: "append"; readonly sizes: number[] }
  | {
      readonly type: "truncate" | "drop" | "dropRuns" | "slice";
      readonly from: number;
      readonly length: number;
      readonly maxBytes: number;
    };

const step: fc.Arbitrary<Step> = fc.oneof(
  fc.record({ type: fc.constant("append" as const), sizes: fc.array(fc.nat(60), { maxLength: 20 }) }),
  fc.record({
    type: fc.constantFrom(
      "truncate" as const,
      "drop" as const,
      "dropRuns" as const,
      "slice" as const,
      "slice" as const,
    ),
    from: fc.double({ min: 0, max: 1, noNaN: true }),
    length: fc.nat(30),
    maxBytes: fc.oneof(fc.nat(2000), fc.constant(Infinity)),
  }),
);

/** The commands as a message brings them: in one buffer, with other bytes in between. */
function inOneBuffer(commands: readonly Entry[]): Entries {
  const bytes: number[] = [];
  const bounds = commands.flatMap(({ payload }) => [bytes.push(0xff), bytes.push(...payload)]);
  return new Entries([
    Run.within(commands[0]?.index ?? 0, commands[0]?.term ?? 0, "command", Uint8Array.from(bytes), bounds),
  ]);
}

describe("EntryList", () => {
  it("has the same entries as an array after any appends, truncations and drops, and never changes an array that it returned", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 5 }), fc.array(step, { maxLength: 60 }), (start, steps) => {
        const list = new EntryList(start);
        let model: Entry[] = [];
        let next = start;
        const handedOut: { readonly slice: readonly Entry[]; readonly was: readonly Entry[] }[] = [];
        for (const what of steps) {
          const first = next - model.length;
          if (what.type === "append") {
            const more = entries(next, what.sizes);
            list.add(more.length % 2 === 0 ? Entries.of(more) : inOneBuffer(more));
            handedOut.push({ slice: more, was: [...more] });
            model.push(...more);
            next += more.length;
          } else {
            const index = first + Math.floor(what.from * model.length);
            if (what.type === "truncate") {
              list.truncateAfter(index - 1);
              model = model.slice(0, index - first);
              next = first + model.length;
            } else if (what.type === "drop") {
              list.dropBefore(index);
              model = model.slice(index - first);
            } else if (what.type === "dropRuns") {
              const { bytes } = list;
              list.dropRuns(index, what.maxBytes);
              expect(list.first).toBeLessThanOrEqual(Math.max(first, index + 1));
              expect(list.bytes).toBeGreaterThanOrEqual(Math.min(bytes, what.maxBytes));
              model = model.slice(list.first - first);
            } else if (index < next) {
              const to = Math.min(index + what.length, next - 1);
              const slice = list.range(index, to, what.maxBytes).toArray();
              expect(slice).toEqual(within(what.maxBytes, model.slice(index - first, to + 1 - first)));
              expect(list.range(index, to, what.maxBytes).checksum()).toBe(Entries.of(slice).checksum());
              handedOut.push({ slice, was: [...slice] });
            }
          }
          assert.deepEqual([...list], model);
          assert.deepEqual(
            { first: list.first, next: list.next, length: list.length, bytes: list.bytes },
            {
              first: next - model.length,
              next,
              length: model.length,
              bytes: entriesBytes(model),
            },
          );
          for (let at = list.first - 1; at <= next; at += 1) assert.deepEqual(list.at(at), model[at - list.first]);
        }
        for (const { slice, was } of handedOut) assert.deepEqual(slice, was);
      }),
      { numRuns: 500 },
    );
  });

  it("keeps the runs that it is given, and returns the same object for the same range", () => {
    const list = new EntryList(1);
    const batch = Entries.of(entries(1, zeros(64)));
    const later = Entries.of(entries(65, zeros(64)));
    list.add(batch);
    list.add(later);
    expect(list.range(65, 128, Infinity)).toBe(later);
    expect(list.range(1, 64, Infinity).runs[0]).toBe(batch.runs[0]);
    expect(list.range(1, 128, Infinity)).toHaveLength(128);
    expect(list.range(1, 128, Infinity)).toBe(list.range(1, 128, Infinity));
  });

  it("finds its entries after thousands of runs have come and gone", () => {
    const list = new EntryList(1);
    for (let index = 1; index <= 3_000; index += 1) {
      list.add(Entries.of(entries(index, [1])));
      list.dropRuns(index - 100, 0);
      assert.equal(list.range(list.first, index, Infinity).length, Math.min(index, 100));
    }
    expect([list.first, list.at(2_950)?.index, list.at(2_900)]).toEqual([2_901, 2_950, undefined]);
  });

  it("drops only whole batches, and keeps at least the requested number of bytes", () => {
    const list = new EntryList(1);
    for (const first of [1, 11, 21]) list.add(Entries.of(entries(first, zeros(10))));
    const batchBytes = list.bytes / 3;
    const firstAfter = (through: number, keptBytes: number): number => {
      list.dropRuns(through, keptBytes);
      return list.first;
    };
    expect([firstAfter(9, 0), firstAfter(10, 2.5 * batchBytes), firstAfter(10, 2 * batchBytes)]).toEqual([1, 1, 11]);
    expect([firstAfter(29, 0), firstAfter(30, 0)]).toEqual([21, 31]);
    expect(list.bytes).toBe(0);
  });

  it("never changes a returned slice when more entries are appended one by one", () => {
    const list = new EntryList(1);
    list.add(Entries.of(entries(1, [0])));
    const slice = list.range(1, 1, Infinity);
    for (let index = 2; index <= 3_000; index += 1) list.add(Entries.of(entries(index, [0])));
    expect(slice).toHaveLength(1);
    expect(
      list
        .range(1, 3_000, Infinity)
        .toArray()
        .map(({ index }) => index),
    ).toEqual(zeros(3_000).map((_, i) => i + 1));
    expect(list.at(2_000)?.index).toBe(2_000);
  });
});

/** Terms 1 1 1 3 3 4 at indexes 1 to 6. */
function runs(): TermRuns {
  const terms = new TermRuns();
  [1, 1, 1, 3, 3, 4].forEach((term, i) => terms.push(i + 1, term));
  return terms;
}

const at = (terms: TermRuns, through = 6): (number | undefined)[] =>
  Array.from({ length: through }, (_, i) => terms.at(i + 1));

describe("TermRuns", () => {
  it("know the term of every index and the first index of its run", () => {
    expect(at(runs())).toEqual([1, 1, 1, 3, 3, 4]);
    expect([1, 3, 4, 5, 6].map((index) => runs().firstOfRun(index))).toEqual([1, 1, 4, 4, 6]);
    expect([runs().at(0), runs().firstOfRun(0), new TermRuns().at(1)]).toEqual([undefined, undefined, undefined]);
  });

  it.each([
    [6, [1, 1, 1, 3, 3, 4]],
    [5, [1, 1, 1, 3, 3]],
    [4, [1, 1, 1, 3]],
    [3, [1, 1, 1]],
    [0, []],
  ])("continue with a new term after a truncation at %i", (index, left) => {
    const terms = runs();
    terms.truncateAfter(index);
    terms.push(index + 1, 9);
    expect(at(terms, index + 1)).toEqual([...left, 9]);
  });

  it.each([
    [1, [undefined, 1, 1, 3, 3, 4], 2],
    [3, [undefined, undefined, undefined, 3, 3, 4], 4],
    [4, [undefined, undefined, undefined, undefined, 3, 4], 5],
    [5, [undefined, undefined, undefined, undefined, undefined, 4], 6],
  ])("forget everything through %i", (index, left, first) => {
    const terms = runs();
    terms.dropThrough(index);
    expect(at(terms)).toEqual(left);
    expect(terms.firstOfRun(first)).toBe(first);
  });
});
