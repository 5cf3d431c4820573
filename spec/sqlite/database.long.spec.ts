import { join } from "node:path";
import { firstValueFrom, lastValueFrom, take, toArray } from "rxjs";
import { openSqlite, TransactionRefusedError } from "../../examples/sqlite/database.js";
import type { Context, Sql } from "../../examples/sqlite/machine.js";
import { findFree } from "../../lib/cli/cluster.js";
import { FatalError, StoppedError } from "../../lib/index.js";
import { describeWithSqlite, scratchDirectories } from "./support.js";

const MIGRATIONS = ["CREATE TABLE notes (text TEXT UNIQUE, at INTEGER, seed TEXT)", "ALTER TABLE notes ADD stars"];
const transactions = {
  add: ({ sql, now, seed }: Context, text: string) =>
    sql<{ rowid: number }>`INSERT INTO notes (text, at, seed) VALUES (${text}, ${now}, ${seed}) RETURNING rowid`,
  star: ({ sql }: Context) => void sql`UPDATE notes SET stars = 5`,
  overflow({ sql }: Context) {
    sql`PRAGMA max_page_count = 1`;
    sql`INSERT INTO notes (text) VALUES (zeroblob(100000))`;
  },
};
const notes = (sql: Sql) => sql<{ text: string; at: number; seed: string }>`SELECT * FROM notes ORDER BY rowid`;
const texts = (sql: Sql) => notes(sql).map(({ text }) => text);

describeWithSqlite("the SQLite example", () => {
  const emptyDirectory = scratchDirectories();
  const opened: { stop(): Promise<void> }[] = [];
  afterEach(() => Promise.all(opened.splice(0).map((db) => db.stop())));

  /** Returns a function that starts a node of a new cluster, with this many migrations. */
  async function cluster(...ids: string[]) {
    const [directory, ports] = [emptyDirectory(), await findFree(ids.length)];
    const peers = Object.fromEntries(ids.map((id, at) => [id, `127.0.0.1:${ports[at] ?? 0}`]));
    const quick = { isolate: false, electionTimeoutMinMs: 100, electionTimeoutMaxMs: 200, heartbeatIntervalMs: 20 };
    return async (id: string, version = 1) => {
      const node = { id, peers, dataDir: join(directory, id), ...quick };
      const db = await openSqlite({ node, migrations: MIGRATIONS.slice(0, version), transactions, since: { star: 2 } });
      opened.push(db);
      await db.migrate(1);
      return db;
    };
  }

  it("emits a live query on every node when its answer changes, with the same time and seed", async () => {
    const open = await cluster("a", "b", "c");
    const [a, b, c] = await Promise.all([open("a"), open("b"), open("c")]);
    const emitted = [a, b, c].map((db) => lastValueFrom(db.live(notes).pipe(take(2), toArray())));
    const before = Date.now();
    await expect(c.run("star")).rejects.toThrow("versionOf");
    await expect(a.run("add", true as never)).rejects.toThrow(TransactionRefusedError);
    expect(await b.run("add", "one")).toEqual([{ rowid: 1 }]);

    const [first, ...others] = await Promise.all(emitted);
    expect(first).toEqual([[], [{ text: "one", at: expect.any(Number), seed: expect.stringMatching(/^[\w-]{36}$/) }]]);
    expect(first?.[1]?.[0]?.at).toBeGreaterThanOrEqual(before);
    expect(others).toEqual([first, first]);
  });

  it("migrates only once every member has the new version, and takes old transactions meanwhile", async () => {
    const open = await cluster("a", "b");
    const [a, old] = await Promise.all([open("a", 2), open("b", 1)]);
    const migrated = a.migrate(2);
    await a.run("add", "one");
    await old.run("add", "two");
    expect(Object.keys((await firstValueFrom(old.live(notes)))[0] ?? {})).toEqual(["text", "at", "seed"]);

    await old.stop();
    const b = await open("b", 2);
    await migrated;
    await b.run("star");
    expect(await firstValueFrom(b.live(notes))).toMatchObject([{ stars: 5 }, { stars: 5 }]);
  });

  it("copies the database to a node with a new id that replaces another, and its live query emits it", async () => {
    const a = await (await cluster("a"))("a");
    await a.run("add", "one");
    a.node.compactLog((await a.node.takeSnapshot()).last.index);

    const listen = `127.0.0.1:${(await findFree(1)).join()}`;
    const node = { id: "d", listen, dataDir: emptyDirectory(), isolate: false };
    const d = await openSqlite({ node, migrations: MIGRATIONS.slice(0, 1), transactions });
    opened.push(d);
    const tables = (sql: Sql) => sql`SELECT name FROM sqlite_schema WHERE name = 'notes'`;
    const emitted = lastValueFrom(d.live((sql) => tables(sql).flatMap(() => texts(sql))).pipe(take(2), toArray()));
    await a.node.changeMembership({ voters: ["d"], nodes: { d: listen } });
    expect(await emitted).toEqual([[], ["one"]]);
    expect(d.node.metrics.value.counters.snapshotsReceived).toBe(1);
    await a.stop();
    expect(await d.run("add", "two")).toEqual([{ rowid: 2 }]);
  });

  it("has its rows at once after a restart, and ends its live queries and calls when it stops", async () => {
    const open = await cluster("a");
    const first = await open("a");
    const emitted = lastValueFrom(first.live(texts).pipe(toArray()));
    await first.run("add", "one");
    await expect(first.run("toString" as "star")).rejects.toThrow('there is no transaction "toString"');
    expect(await first.read(texts)).toEqual(["one"]);
    await first.stop();
    expect(await emitted).toEqual([[], ["one"]]);
    await expect(first.run("add", "two")).rejects.toThrow(StoppedError);

    expect(await firstValueFrom((await open("a")).live(texts))).toEqual(["one"]);
  });

  it("opens a new session when its session has ended", async () => {
    const db = await (await cluster("a"))("a");
    await db.run("add", "one");
    const { command } = await firstValueFrom(db.node.committed({ from: db.node.metrics.value.applied.index }));
    if (command.type !== "command") throw new Error(`the last entry is ${command.type}`);
    await db.node.propose({ type: "closeSession", session: command.session, wallTime: Date.now() });
    await db.run("add", "two");
    expect(await db.read(texts)).toEqual(["one", "two"]);
  });

  it("fails its node and its live queries when the disk is full", async () => {
    const db = await (await cluster("a"))("a");
    const failed = expect(lastValueFrom(db.live(texts))).rejects.toThrow(FatalError);
    await expect(db.run("overflow")).rejects.not.toThrow(TransactionRefusedError);
    await failed;
  });
});
