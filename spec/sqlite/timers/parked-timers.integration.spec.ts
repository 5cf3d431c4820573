import type { TransactionContext } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { add, NOTES, texts } from "../databases.js";
import { clusters } from "../members.js";

const { warnings } = clusters();
let failedAt: number[] = [];
beforeEach(() => void (failedAt = []));

const RIGHT = {
  add,
  charge: add,
  plan: ({ at, now }: TransactionContext, text: string, transaction = "charge", ms = 100) =>
    at(text, now + ms, [transaction, text]),
  will: ({ whenGone }: TransactionContext, text: string) => whenGone(text, ["charge", text]),
  drop: ({ cancel }: TransactionContext, name: string) => cancel(name),
};
const BUGGY = {
  ...RIGHT,
  charge(context: TransactionContext) {
    add(context, "undone");
    failedAt.push(context.now);
    context.sql`INSERT INTO nowhere VALUES (1)`;
  },
};
const PROGRAM = { migrations: [NOTES], transactions: BUGGY };

describe("a database's timer whose exception looks like a bug", () => {
  it("waits, holds up no other, and fires once a single member has the right code, as a will does", async () => {
    await using test = await openTestDatabases(PROGRAM);
    const codesOf = () => test.members.map(({ metrics }) => metrics.value.problems.map(({ code }) => code));
    const client = await test.connect({ state: false });
    await test.member("a").run("plan", "timer");
    await test.member("a").run("plan", "later", "add", 200);
    await client.dispatch(["will", "will"]);
    await client.stop();
    await test.advance(70_000);
    expect(await test.member("a").read(texts)).toEqual(["later"]);
    expect(codesOf()).toEqual(test.members.map(() => ["timerWaits"]));
    expect(warnings).toContainEqual(expect.stringMatching(/transaction charge .* waits.*\n.*no such table: nowhere/));

    await test.restart("c", { transactions: RIGHT });
    await test.advance(5_000);
    expect((await test.member("a").read(texts)).toSorted()).toEqual(["later", "timer", "will"]);
    expect(codesOf()).toEqual([[], [], []]);
  });

  it("is tried again after a pause that doubles, and fires once its cause is gone", async () => {
    const charge = (context: TransactionContext, text: string) =>
      texts(context.sql).length === 0 ? BUGGY.charge(context) : add(context, text);
    await using test = await openTestDatabases({ ...PROGRAM, transactions: { ...BUGGY, charge }, ids: ["a"] });
    await test.member("a").run("plan", "timer");
    await test.advance(20_000);
    const pauses = failedAt.slice(1).map((time, at) => Math.round((time - (failedAt[at] ?? 0)) / 1_000));
    expect(pauses).toEqual([1, 2, 4, 8]);
    await test.member("a").run("add", "the cause is gone");
    await test.advance(15_000);
    expect(await test.member("a").read(texts)).toEqual(["the cause is gone", "timer"]);
  });

  it("ends by `cancel`, by a new timer of its name, or by a migration that returns null for it", async () => {
    await using test = await openTestDatabases({ ...PROGRAM, ids: ["a"] });
    for (const name of ["cancelled", "replaced", "dropped", "kept"]) await test.member("a").run("plan", name);
    await test.advance(5_000);
    await test.member("a").run("drop", "cancelled");
    await test.member("a").run("plan", "replaced", "add");
    await test.advance(500);
    expect(await test.member("a").read(texts)).toEqual(["replaced"]);
    const db = await test.restart("a", {
      migrations: [NOTES, "CREATE TABLE nowhere (id)"],
      timerMigrations: { 2: (action: never, name: string) => (name === "dropped" ? null : action) },
    });
    await test.advance(5_000);
    expect(await db.read((sql) => sql`SELECT * FROM nowhere`)).toHaveLength(1);
    expect(await db.read((sql) => sql`SELECT * FROM raft_timers`)).toEqual([]);
  });
});
