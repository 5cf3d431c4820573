import { existsSync } from "node:fs";
import { dirname } from "node:path";
import { ConfigError } from "../../lib/index.js";
import type { QueryContext, Sql, TransactionContext } from "../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";

const DAY_MS = 24 * 3_600_000;
const migrations = ["CREATE TABLE notes (text TEXT, day TEXT DEFAULT CURRENT_DATE)"];
const transactions = {
  add: ({ sql }: TransactionContext, text: string) => sql`INSERT INTO notes (text) VALUES (${text}) RETURNING 1`.length,
  addTomorrow: ({ at, now }: TransactionContext, text: string) => at(text, now + DAY_MS, ["add", text]),
  addWhenGone: ({ whenGone }: TransactionContext, text: string) => whenGone(text, ["add", text]),
};
const texts = (sql: Sql) => sql<{ text: string }>`SELECT text FROM notes`.map(({ text }) => text);
const program = { migrations, transactions, queries: { texts: ({ sql }: QueryContext) => texts(sql) } };
const fileOf = (sql: Sql) => defined(sql<{ file: string }>`SELECT file FROM pragma_database_list`[0]).file;

describe("a test cluster of databases", () => {
  it("keeps its rows through a partition and restarts", async () => {
    await using cluster = await openTestDatabases(program);
    const first = await cluster.leader();
    await first.run("add", "before");
    cluster.partition(first.node.id);
    await (await cluster.leader()).run("add", "meanwhile");
    cluster.heal();
    for (const id of ["a", "b", "c"]) await cluster.restart(id);
    await cluster.caughtUp();
    for (const member of cluster.members) expect(await member.query("texts")).toEqual(["before", "meanwhile"]);
  });

  it("answers a stale query without a majority, and with the member's own writes", async () => {
    await using cluster = await openTestDatabases(program);
    const stale = { consistency: "stale" } as const;
    const a = cluster.member("a");
    await a.run("add", "own");
    cluster.partition("a");
    await cluster.advance(5_000);
    await cluster.member("b").run("add", "other");
    expect(await a.query("texts", undefined, stale)).toEqual(["own"]);
  });

  it("restarts a member with other code, and keeps that code for later restarts", async () => {
    await using cluster = await openTestDatabases(program);
    const changed = await cluster.restart("b", {
      migrations: [...migrations, "ALTER TABLE notes ADD length INTEGER"],
      transactions: {
        add({ sql }, text: string) {
          sql`INSERT INTO notes (text, length) VALUES (${text}, ${text.length})`;
          return "new";
        },
      },
    });
    await cluster.caughtUp();
    expect((await changed.run("add", "x")) satisfies string).toBe("new");
    await cluster.restart("b");
    await cluster.caughtUp();
    await cluster.member("b").run("add", "xx");
    await cluster.member("a").run("add", "xxx");
    const rows = await cluster.member("c").read((sql) => sql`SELECT length FROM notes`);
    expect(rows).toEqual([{ length: 1 }, { length: 2 }, { length: null }]);
  });

  it("fires a timer on its day, and not before", async () => {
    await using cluster = await openTestDatabases({ ...program, startTime: new Date("2031-03-01T12:00Z") });
    const a = cluster.member("a");
    await a.run("addTomorrow", "late");
    await cluster.advance(DAY_MS - 10_000);
    expect(await a.read(texts)).toEqual([]);
    await cluster.advance(20_000);
    expect(await a.read((sql) => sql`SELECT * FROM notes`)).toEqual([{ text: "late", day: "2031-03-02" }]);
  });

  it("serves a client, and runs its will once it is cut off", async () => {
    await using cluster = await openTestDatabases(program);
    const client = await cluster.connect();
    expect((await client.dispatch(["add", "here"], { key: "k" })).value satisfies number).toBe(1);
    await client.dispatch(["addWhenGone", "gone"]);
    expect((await client.query("texts")) satisfies string[]).toEqual(["here"]);
    cluster.cutOff(client);
    await cluster.advance(20_000);
    expect(await cluster.member("c").read(texts)).toEqual(["here", "gone"]);
  });

  it("gives the orm and its type to transactions, also to changed ones", async () => {
    const declared = ({ orm }: TransactionContext<{ name: string }>) => orm.name;
    await using cluster = await openTestDatabases({
      ids: ["a"],
      migrations,
      orm: (_connection) => ({ name: "orm" }),
      transactions: { declared },
    });
    expect(await cluster.member("a").run("declared")).toBe("orm");
    const changed = await cluster.restart("a", { transactions: { declared, length: ({ orm }) => orm.name.length } });
    expect((await changed.run("length")) satisfies number).toBe(3);
  });

  it("deletes its files when it closes", async () => {
    await using cluster = await openTestDatabases({ ...program, ids: ["a"] });
    const root = dirname(dirname(await cluster.member("a").read(fileOf)));
    expect(existsSync(root)).toBe(true);
    await cluster.close();
    expect(existsSync(root)).toBe(false);
  });

  it.each([
    ["no options", undefined],
    ["undefined transactions", { migrations, transactions: undefined }],
    ["a directory", { ...program, node: { dataDir: "./data" } }],
    ["an unknown option", { ...program, reducer: () => 0 }],
  ])("refuses %s", async (_, options) => {
    await expect(openTestDatabases(options as never)).rejects.toThrow(ConfigError);
  });
});
