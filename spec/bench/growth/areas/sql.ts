// The transactions, queries and plain SQL of a database.
import { randomUUID } from "node:crypto";
import { firstValueFrom } from "rxjs";
import { finish, openDatabases } from "../clusters.js";
import { opsOf } from "../http.js";
import { atOnce, oneByOne, range } from "../loops.js";
import { ROWS_SCHEMA, SQL_PROGRAM } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const SQL: readonly Case[] = [
  { name: "sql-rows", size: 9_300, unit: "rows", run: rows },
  { name: "sql-batch", size: 910, maxSize: 1_000, unit: "statements or rows", run: batches },
  { name: "sql-tables", size: 47, unit: "tables", run: tables },
  { name: "sql-follow", size: 107, unit: "followed queries", run: follow },
];

async function rows(rig: Rig, size: number): Promise<void> {
  const { store } = await openDatabases(rig, SQL_PROGRAM);
  const d1 = rig.library.sqlite.d1Of(store);
  await rig.linear("insert in one transaction", () => store.run("add", 0, size));
  await rig.linear("query all", () => store.query("all"));
  await rig.linear("`all()` of `d1Of`", () => d1.prepare("SELECT * FROM rows").all());
  await rig.constant("200 small writes", () => oneByOne(200, (at) => store.run("add", size + at, 1)));
  await rig.linear("update and return all", () => d1.prepare("UPDATE rows SET text = text || '!' RETURNING *").all());
  const subscription = store.follow("all").subscribe(rig.observer);
  await rig.linear("5 writes while all are followed", () => oneByOne(5, (at) => store.run("add", -1 - at, 1)));
  subscription.unsubscribe();
}

async function batches(rig: Rig, size: number): Promise<void> {
  const { store } = await openDatabases(rig, SQL_PROGRAM);
  const { ask } = opsOf(rig, store, { sql: "write" });
  const d1 = rig.library.sqlite.d1Of(store);
  const insert = d1.prepare("INSERT INTO rows VALUES (NULL, ?, ?)");
  const select = d1.prepare("SELECT * FROM rows WHERE id = ?");
  const ids = range(size);
  const values = ids.map((id) => `(NULL, 'user', 'text; ${id}')`);
  // The cache of statements would hold repeated texts at the usual size, but not at the large one.
  const newTexts = () => ids.map((id) => `INSERT INTO rows VALUES (NULL, '${randomUUID()}', 'text; ${id}');`);
  const placeholders = ids.map(() => "(?, ?, ?)").join();
  const parameters = ids.flatMap(() => [null, "user", "text"]);

  await rig.linear("a batch of one statement", () => d1.batch(ids.map(() => insert.bind("user", "text"))));
  await rig.linear("a batch of different texts", () => d1.batch(newTexts().map((text) => d1.prepare(text))));
  await rig.linear("a batch of reads", () => d1.batch(ids.map((id) => select.bind(id))));
  await rig.linear("`exec`", () => d1.exec(newTexts().join("\n")));
  await rig.linear("one insert with values", () => d1.prepare(`INSERT INTO rows VALUES ${values.join()}`).run());
  await rig.linear("one insert with parameters", () =>
    d1
      .prepare(`INSERT INTO rows VALUES ${placeholders}`)
      .bind(...parameters)
      .run(),
  );
  await rig.linear("POST /sql", () => ask("/sql", { sql: newTexts().join("\n"), write: true }));
  await rig.linear("separate statements at once", () => atOnce(size, () => insert.bind("user", "text").run()));
  await rig.linear("separate transactions at once", () => atOnce(size, (at) => store.run("add", -1 - at, 1)));
}

async function tables(rig: Rig, size: number): Promise<void> {
  const tableOf = (at: number): string => `
    CREATE TABLE t${at} (id INTEGER PRIMARY KEY, parent REFERENCES t${at >> 1}, text TEXT);
    CREATE INDEX i${at} ON t${at} (parent);`;
  const migrations = [ROWS_SCHEMA, range(size).map(tableOf).join("")];
  const { cluster, store } = await rig.linear("first start", async () => {
    const opened = await openDatabases(rig, { ...SQL_PROGRAM, pureQueries: true, migrations });
    await finish(opened.cluster, opened.store.run("add", 0, 1));
    return opened;
  });
  const d1 = rig.library.sqlite.d1Of(store);
  const nameOf = (at: number): string => `t${at % Math.min(size, 40)}`;
  const followOnce = (text: string) => firstValueFrom(store.live((sql) => sql(Object.assign([text], { raw: [text] }))));

  await rig.constant("200 writes", () => oneByOne(200, (at) => store.run("add", at + 1, 1)));
  await rig.constant("200 queries", () => oneByOne(200, () => store.query("mine", "user 1")));
  await rig.constant("200 writes with new texts", () =>
    oneByOne(200, (at) => d1.prepare(`INSERT INTO ${nameOf(at)} (text) VALUES ('${at}')`).run()),
  );
  await rig.constant("follow 40 new statements", () =>
    oneByOne(40, (at) => followOnce(`SELECT ${at} FROM ${nameOf(at)}`)),
  );
  await rig.linear("snapshot", () => finish(cluster, store.node.takeSnapshot()));
}

async function follow(rig: Rig, size: number): Promise<void> {
  for (const pureQueries of [true, false]) {
    const { cluster, store } = await openDatabases(rig, { ...SQL_PROGRAM, pureQueries });
    await store.run("add", 0, 5000);
    await rig.linear(`subscribe, \`pureQueries: ${pureQueries}\``, () => {
      for (const at of range(size)) store.follow("mine", `user ${at}`).subscribe(rig.observer);
      return store.query("mine", "");
    });
    // A write runs only the pure queries again whose rows it has changed.
    const job = pureQueries ? "constant" : "linear";
    await rig[job](`50 writes, \`pureQueries: ${pureQueries}\``, () =>
      oneByOne(50, (at) => store.run("add", 5000 + at, 1)),
    );
    await cluster.close();
  }
}
