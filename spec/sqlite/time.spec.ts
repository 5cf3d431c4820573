import { rmSync } from "node:fs";
import type { Sql } from "../../lib/open/sqlite/index.js";
import { long } from "../support/long.js";
import { openSqlite as openExample } from "./example-0.1.0/database.js";
import { clockAhead, clusters, type Context, dropLog, lead } from "./members.js";
import { describeWithSqlite } from "./support.js";

const HOUR_MS = 3_600_000;
const AHEAD = { clock: clockAhead(8 * HOUR_MS) };
const PROGRAM = {
  migrations: ["CREATE TABLE times (at INTEGER)"],
  transactions: {
    note({ sql, now }: Pick<Context, "sql" | "now">) {
      sql`INSERT INTO times VALUES (${now})`;
      return now;
    },
  },
};
const MIGRATED = { ...PROGRAM, migrations: [...PROGRAM.migrations, "INSERT INTO times VALUES (1000 * unixepoch())"] };
const times = (sql: Sql) => sql<{ at: number }>`SELECT at FROM times ORDER BY rowid`.map(({ at }) => at);
const hoursAhead = (time: number) => Math.round((time - Date.now()) / HOUR_MS) + 0;

describeWithSqlite("the time of a SQLite store", () => {
  const cluster = clusters();

  long(it)(
    "ignores a member whose clock is eight hours ahead, even as the leader and just after its start",
    async () => {
      const members = await cluster("a", "b", "c");
      const [, b] = await members.openAll(PROGRAM);
      await b.run("note");
      const a = await members.open("a", MIGRATED, AHEAD);
      await a.run("note");
      await lead(a);
      const [next] = [await members.open("b", MIGRATED), await members.open("c", MIGRATED)];
      await a.migrate(2);
      for (const db of [a, next, a]) await db.run("note");
      expect((await next.read(times)).map(hoursAhead)).toEqual([0, 0, 0, 0, 0, 0]);
    },
  );

  it("never falls when the clocks are set back, also after a checkpoint", async () => {
    const members = await cluster("a");
    const early = await members.open("a", PROGRAM, AHEAD);
    const first = await early.run("note");
    await dropLog(early);
    const second = await (await members.open("a", PROGRAM)).run("note");
    expect(hoursAhead(first)).toBe(8);
    expect(second).toBeGreaterThanOrEqual(first);
  });

  long(it)("is the proposer's clock in the log of the example, also in a replay, and until a migration", async () => {
    const members = await cluster("a", "b");
    const copyOn = (id: string, node = {}) =>
      members.start(id, () => openExample({ ...PROGRAM, node: { ...members.nodeOf(id), ...node } }));
    const [a, b] = await Promise.all([copyOn("a"), copyOn("b")]);
    const now = jest.spyOn(Date, "now").mockReturnValue(Date.now() - 8 * HOUR_MS);
    const logged = [await a.run("note").finally(() => now.mockRestore())];
    logged.push(await (await members.open("a", PROGRAM, AHEAD)).run("note"), await b.run("note"));
    expect(logged.map(hoursAhead)).toEqual([-8, 8, 0]);

    await members.stop("b");
    for (const suffix of ["", "-wal"]) rmSync(members.fileOf("b") + suffix, { force: true });
    const [migrated, replayed] = await members.openAll(MIGRATED);
    await migrated.migrate(2);
    await migrated.run("note");
    const all = await replayed.read(times);
    expect([all.slice(0, 3), all.slice(3).map(hoursAhead)]).toEqual([logged, [0, 0]]);
  });
});
