import * as fc from "fast-check";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { memberPatchBetween } from "../../../lib/base/codec/member-patch.js";
import { freezeState } from "../../../lib/base/codec/freeze.js";
import { type Patch, patchBetween, patched } from "../../../lib/base/codec/patch.js";
import { long } from "../../support/long.js";

const codec = msgpackCodec<unknown>();
const bytesOf = (value: unknown): string => Buffer.from(codec.encode(value)).toString("hex");

/** Equal bytes also mean an equal order of keys. */
function expectRoundTrip(before: unknown, after: unknown): void {
  const base = freezeState(codec.decode(codec.encode(before)));
  for (const diff of [patchBetween, memberPatchBetween]) {
    const patch = codec.decode(codec.encode(diff(before, after))) as Patch;
    expect(bytesOf(patched(base, patch))).toBe(bytesOf(after));
  }
}

const key = fc.constantFrom("a", "b", "c", "0", "7", "length", "constructor", "");
const leaf = fc.oneof(
  fc.constantFrom(null, undefined, true, 0, -0, NaN, 1, 2, "a", "", 5n),
  fc.integer({ min: 0, max: 2 }).map((time) => new Date(time)),
  fc.uint8Array({ maxLength: 2, max: 1 }),
);
const { value } = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    leaf,
    fc.array(tie("value"), { maxLength: 6 }),
    fc.array(fc.tuple(key, tie("value")), { maxLength: 5 }).map((entries) => Object.fromEntries(entries)),
  ),
}));

test("a patch turns any value into any other", async () => {
  await fc.assert(fc.property(value, value, expectRoundTrip), { numRuns: 1_000 });
});

test("a patch follows any selection, order and repetition of shared items", async () => {
  const picks = fc.array(fc.nat(7), { maxLength: 10 });
  await fc.assert(
    fc.property(fc.array(value, { minLength: 8, maxLength: 8 }), picks, picks, (items, before, after) =>
      expectRoundTrip({ list: before.map((i) => items[i]) }, { list: after.map((i) => items[i]) }),
    ),
    { numRuns: 500 },
  );
});

const rows = Array.from({ length: 1_000 }, (_, id) => ({ id, text: `row ${id}`, done: false }));
const row = { id: -1, text: "new", done: false };
const byId = Object.fromEntries(rows.map((each) => [`id${each.id}`, each]));
const { id500: _removed, ...without } = byId;

test.each([
  ["a changed field", rows, rows.map((each) => (each.id === 500 ? { ...each, done: true } : each))],
  ["an appended row", rows, [...rows, row]],
  ["a prepended row", rows, [row, ...rows]],
  ["two removed rows", rows, rows.filter(({ id }) => id !== 3 && id !== 900)],
  ["a window that slides", rows, [...rows.slice(1), row]],
  ["a row that moves to the front", rows, [...rows.slice(-1), ...rows.slice(0, -1)]],
  ["a row among copied ones", rows, [...rows.slice(0, 9), row, ...rows.slice(9)].map((each) => ({ ...each }))],
  ["a new key", byId, { ...byId, row }],
  ["a removed key", byId, without],
])("%s gives a small patch", (_, before, after) => {
  expect(codec.encode(patchBetween(before, after)).length).toBeLessThan(80);
  expect(codec.encode(memberPatchBetween(before, after)).length).toBeLessThan(80);
  expectRoundTrip(before, after);
});

describe("a list whose rows are all new objects, as from SQL,", () => {
  const copied = <T extends object>(list: readonly T[]): T[] => list.map((each) => ({ ...each }));
  const more = Array.from({ length: 100 }, (_, i) => ({ ...row, id: -1 - i }));

  test.each([
    ["a row at the front pushes out the last", 1, [row, ...rows.slice(0, -1)]],
    ["a row in the middle pushes out the last", 1, rows.toSpliced(500, 0, row).slice(0, -1)],
    ["100 rows at the front push out the last", 100, [...more, ...rows.slice(0, -100)]],
    ["a row goes, and another fills the end", 1, [...rows.toSpliced(3, 1), row]],
    ["two distant rows go", 0, rows.toSpliced(900, 1).toSpliced(3, 1)],
    ["a row moves to the end", 1, [...rows.slice(1), ...rows.slice(0, 1)]],
    ["three rows move to the front", 3, [...rows.slice(-3), ...rows.slice(0, -3)]],
    ["a row changes, and moves up", 1, rows.toSpliced(700, 1).toSpliced(5, 0, { ...row, id: 700 })],
  ])("costs only the new or moved rows when %s", (_, count, list) => {
    const after = copied(list);
    const patch = memberPatchBetween(rows, after);
    expect(codec.encode(patch).length).toBeLessThan(40 + 35 * count);
    const old = new Set<unknown>(rows);
    expect((patched(rows, patch) as unknown[]).filter((each) => !old.has(each))).toHaveLength(count);
    expectRoundTrip(rows, after);
  });

  test("sends only the changed fields of rows that stay in place, also among equal rows", () => {
    const cells = Array.from({ length: 9 }, () => ({ text: "empty", count: 0 }));
    const after = cells.map((cell, at) => ({ ...cell, count: at % 8 === 0 ? 1 : 0 }));
    expect(memberPatchBetween(cells, after)).toEqual([
      ["set", [0, "count"], 1],
      ["set", [8, "count"], 1],
    ]);
  });

  test("follows any selection, order and repetition of rows", async () => {
    const list = fc.array(fc.record({ id: fc.nat(9) }), { maxLength: 40, size: "max" });
    await fc.assert(fc.property(list, list, expectRoundTrip), { numRuns: 300 });
  });

  test("takes linear work if every row has changed", () => {
    let visits = 0;
    const after = rows.map(
      (each) => new Proxy({ ...each, done: true }, { ownKeys: (own) => (++visits > 0 ? Reflect.ownKeys(own) : []) }),
    );
    expect(memberPatchBetween(rows.slice(0, 200), after.slice(0, 200))).toHaveLength(200);
    expect(visits).toBeLessThan(40 * 200);
  });
});

long(test)("a third of 600,000 rows is removed, while another third changes, in one pass", () => {
  // With a copy of the array for each removal, this would take hours.
  const before = Array.from({ length: 600_000 }, (_, id) => ({ id }));
  const patch = before.flatMap(({ id }): Patch => {
    const at = 2 * Math.floor(id / 3);
    if (id % 3 === 2) return [];
    return [id % 3 === 0 ? ["splice", [], at, 1, []] : ["set", [at, "id"], -id]];
  });
  const after = before.flatMap(({ id }) => (id % 3 === 0 ? [] : { id: id % 3 === 1 ? -id : id }));
  expect(JSON.stringify(patched(before, patch)) === JSON.stringify(after)).toBe(true);
});

test("splices apply in any order", async () => {
  const splices = fc.array(fc.tuple(fc.nat(8), fc.nat(3), fc.array(fc.nat(), { maxLength: 3 })));
  await fc.assert(
    fc.property(fc.array(fc.nat()), splices, (before, changes) => {
      const expected = [...before];
      for (const [at, removed, inserted] of changes) expected.splice(at, removed, ...inserted);
      expect(
        patched(
          before,
          changes.map((change) => ["splice", [], ...change]),
        ),
      ).toEqual(expected);
    }),
  );
});

test("a patched value is frozen, and shares what has not changed", () => {
  const before = freezeState({ left: { n: 1 }, right: { n: 2 } });
  const after = patched(before, patchBetween(before, { ...before, right: { n: 3 } })) as typeof before;
  expect(after.left).toBe(before.left);
  expect([Object.isFrozen(after), Object.isFrozen(after.right), before.right.n]).toEqual([true, true, 2]);
});

test("a patch can't reach a prototype", () => {
  expect(() => patched({}, [["set", ["__proto__", "polluted"], 1]])).toThrow("__proto__");
  patched({}, [["set", ["constructor", "prototype", "polluted"], 1]]);
  expect("polluted" in {}).toBe(false);
});

test("the work for a patch does not multiply with each level of nested arrays", () => {
  let visits = 0;
  const nested = (depth: number, ...more: number[]): unknown =>
    depth === 0
      ? new Proxy({ more }, { ownKeys: () => (++visits > 0 ? ["more"] : []) })
      : [nested(depth - 1, ...more), ...more];
  const [before, after] = [nested(14), nested(14, 1)];
  patchBetween(before, after);
  expect(visits).toBeLessThan(100);
  memberPatchBetween(before, after);
  expect(visits).toBeLessThan(300);
  expectRoundTrip(before, after);
});
