import type { Claim } from "../../../lib/store/coordination/lock-table.js";
import { encodeSection } from "../../../lib/store/coordination/section.js";
import { type CoordinationCommand, CoordinationTables } from "../../../lib/store/coordination/tables.js";
import { long } from "../../support/long.js";

const ID = "i".repeat(16);

function open(tables: CoordinationTables, name: string, user = "", format = 3): unknown {
  const step = { type: "openSchedule", name, slot: 1 };
  return tables.apply({ type: "slots", format, step, ...(format === 3 && { user }) } as CoordinationCommand, 1);
}

function hold(tables: CoordinationTables, schedule: string): void {
  const step = { type: "claim", name: `schedule/${schedule}`, id: ID, user: "", owner: "o", ttlMs: 1_000 } as const;
  tables.apply({ type: "locks", format: 3, steps: [step] }, 1);
}

function filled(count: number, user = "", tables = new CoordinationTables()): CoordinationTables {
  for (let i = 0; i < count; i += 1) open(tables, `${user}${i}`, user);
  return tables;
}

const has = (tables: CoordinationTables, ...names: string[]): boolean[] =>
  names.map((name) => tables.schedules.get(name) !== undefined);

describe("a full table of schedules", () => {
  test("drops the least recently used name whose lock is free", () => {
    const tables = filled(10_000);
    hold(tables, "0");
    open(tables, "1");
    expect(open(tables, "new")).toMatchObject({ progress: { slot: 1 } });
    expect(has(tables, "0", "1", "2", "3", "new")).toEqual([true, true, false, true, true]);
  });

  test("drops only a user's name for a user, because the schedule of a leader holds no lock", () => {
    const tables = filled(1, "ann", filled(9_999));
    open(tables, "first", "bob");
    hold(tables, "first");
    expect(open(tables, "second", "bob")).toMatchObject({ progress: null, limit: "all" });
    expect(has(tables, "0", "ann0", "first")).toEqual([true, false, true]);
  });

  test("refuses a new name in an entry of format 2, as it always has", () => {
    const tables = filled(10_000);
    expect(open(tables, "new", "", 2)).toMatchObject({ progress: null });
    expect(has(tables, "0")).toEqual([true]);
  });
});

describe("a user's share of the schedules", () => {
  test("makes room among the user's own names, also after a snapshot", () => {
    const tables = new CoordinationTables(filled(100, "ann", filled(1)).view());
    open(tables, "new", "ann");
    expect(has(tables, "0", "ann0", "ann1", "new")).toEqual([true, false, true, true]);
  });

  test("is full while all its schedules run", () => {
    const tables = filled(100, "ann");
    for (let i = 0; i < 100; i += 1) hold(tables, `ann${i}`);
    expect(open(tables, "new", "ann")).toMatchObject({ progress: null, limit: "ofUser" });
    expect(open(tables, "new", "bob")).toMatchObject({ progress: { slot: 1 } });
  });

  test("never includes a schedule that the service uses", () => {
    const tables = new CoordinationTables();
    for (const user of ["ann", "", "ann"]) open(tables, "billing", user);
    expect(has(filled(200, "ann", tables), "billing")).toEqual([true]);
  });
});

long(test)("the tables stay below 66 MB with the longest texts that they take", () => {
  const tables = new CoordinationTables();
  const longText = (n: number, length = 256): string => String(n).padEnd(length, "€");
  for (let n = 0; n < 12_000; n += 1) {
    const claim = (id: string) => ({ name: longText(n), id: id.repeat(64), user: longText(n) });
    const take = (id: string) => ({ type: "claim", ...claim(id), owner: longText(n), ttlMs: 1_000 }) as const;
    const release = (id: string) => ({ type: "release", ...claim(id) }) as const;
    tables.apply({ type: "locks", format: 3, steps: [take("a"), release("a"), release("b"), take("c")] }, n);
    open(tables, longText(n, 200), longText(n));
  }
  const { claims, released, schedules } = tables.view();
  const lists = [claims, schedules, released?.usual, released?.doubtful];
  expect(lists.map((list) => list?.length)).toEqual([10_000, 10_000, 4_096, 4_096]);
  expect([...encodeSection(tables.view())].reduce((bytes, { length }) => bytes + length, 0)).toBeLessThan(66e6);
});

test.each([
  ["no holder", [{ token: null }]],
  ["two holders", [{}, { id: "j".repeat(16) }]],
  ["a claim twice", [{}, { token: null }]],
])("a snapshot whose lock has %s is refused", (_, changes) => {
  const claim: Claim = { name: "x", id: ID, user: "", owner: "o", ttlMs: 1_000, index: 1, token: 1 };
  const claims = changes.map((change) => ({ ...claim, ...change }));
  expect(() => new CoordinationTables({ claims, schedules: [] })).toThrow(/^(the first claim|a claim is twice)/);
});
