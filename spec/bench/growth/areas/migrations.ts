// Migrations, and their checks against the schema, the rows and the pending timers.
import { firstValueFrom } from "rxjs";
import type { ReducerContext } from "../../../../lib/index.js";
import type { TransactionContext } from "../../../../lib/open/sqlite/index.js";
import { advanceUntil, COMPARING, finish, openDatabases, openStores, THREE } from "../clusters.js";
import { chunks, oneByOne, range } from "../loops.js";
import { edit, fill, ROWS_SCHEMA, SQL_PROGRAM, tableProgram } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const MIGRATIONS: readonly Case[] = [
  { name: "migration-state", size: 4_300, unit: "rows", run: state },
  { name: "migration-timers", size: 3_700, unit: "pending timers", run: timers },
  { name: "sql-migrations", size: 27, unit: "migrations", run: manyMigrations },
  { name: "sql-migration-views", size: 19, unit: "views and triggers with a time", run: views },
  { name: "sql-migration-rows", size: 23_000, unit: "rows", run: rows },
  { name: "sql-migration-timers", size: 3_100, unit: "pending timers", run: sqlTimers },
];

const DAY_MS = 86_400_000;

async function state(rig: Rig, size: number): Promise<void> {
  const program = tableProgram(rig);
  const { cluster, store } = await openStores(rig, { ...program, ids: THREE, node: COMPARING });
  await finish(cluster, fill(store, size));
  const migrations = { 1: { before: program.reducer, up: (old: typeof program.initial) => ({ ...old }) } };
  const upgrade = (id: string) => cluster.restart(id, { version: 1, versionOf: () => 0, migrations });

  await rig.linear("upgrade two members of three", () => oneByOne(2, (at) => upgrade(at === 0 ? "a" : "b")));
  await cluster.caughtUp();
  await rig.constant("200 edits meanwhile", () => finish(cluster, edit(cluster.member("a"), 200, size)));
  await rig.linear("upgrade the last, and migrate", async () => {
    const migrated = cluster.member("a").events.pipe(rig.library.rxraft.ofType("StateMigrated"));
    await finish(cluster, Promise.all([firstValueFrom(migrated), upgrade("c")]), 100);
  });
}

function setTimers(count: number, ids: readonly number[], { now, at }: ReducerContext<readonly number[]>): number {
  for (const id of ids) at(`timer ${id}`, now + DAY_MS + id, []);
  return count + 1;
}

async function timers(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, { initial: 0, context: true, reducer: setTimers, node: COMPARING });
  for (const ids of chunks(size, 100)) await store.dispatch(ids);
  const upgrade = { context: true, reducer: setTimers, version: 1, versionOf: () => 0 } as const;
  const migration = { before: setTimers, up: (count: number) => count };

  const failed = await rig.linear("fail without `timers`", async () => {
    const member = await cluster.restart("a", { ...upgrade, migrations: { 1: migration } });
    await advanceUntil(
      cluster,
      () => member.metrics.value.problems.some(({ code }) => code === "migrationFailed"),
      100,
    );
    return member;
  });
  await rig.constant("200 writes afterwards", () =>
    finish(
      cluster,
      oneByOne(200, (at) => failed.dispatch([at])),
    ),
  );
  await rig.constant("idle for 30 s afterwards", () => cluster.advance(30_000));
  await rig.linear("migrate with `timers`", async () => {
    const migrations = { 1: { ...migration, timers: () => [0] } };
    const member = await cluster.restart("a", { ...upgrade, versionOf: () => 1, migrations });
    await finish(cluster, member.dispatch([]), 100);
  });
}

interface Restartable {
  advance(ms: number): Promise<void>;
  restart(id: string, changes: { migrations: string[] }): Promise<{ read(query: () => null): Promise<unknown> }>;
}

async function restartWith(cluster: Restartable, migrations: string[]): Promise<void> {
  const store = await cluster.restart("a", { migrations });
  await finish(
    cluster,
    store.read(() => null),
  );
}

async function firstStart(rig: Rig, migrations: string[]): Promise<Restartable> {
  const { cluster, store } = await openDatabases(rig, { migrations });
  await finish(
    cluster,
    store.read(() => null),
  );
  return cluster;
}

async function manyMigrations(rig: Rig, size: number): Promise<void> {
  const migrations = range(size).map(
    (at) => `CREATE TABLE t${at} (id INTEGER PRIMARY KEY, user TEXT, text TEXT); CREATE INDEX i${at} ON t${at} (user)`,
  );
  const cluster = await rig.linear("first start", () => firstStart(rig, migrations));
  await rig.linear("restart", () => restartWith(cluster, migrations));
  await rig.linear("restart with one more", () =>
    restartWith(cluster, [...migrations, "ALTER TABLE t0 ADD note TEXT"]),
  );
}

async function views(rig: Rig, size: number): Promise<void> {
  const schemaOf = (at: number): string => `
    CREATE TABLE t${at} (id INTEGER PRIMARY KEY, at TEXT DEFAULT (datetime('now')));
    CREATE VIEW v${at} AS SELECT * FROM t${at} WHERE at > datetime('now', '-1 day');
    CREATE TRIGGER u${at} AFTER UPDATE ON t${at} BEGIN UPDATE t${at} SET at = datetime('now') WHERE id = new.id; END;`;
  const schema = range(size).map(schemaOf).join("");
  const columns = range(5).map((at) => `ALTER TABLE t0 ADD c${at} TEXT`);
  const cluster = await rig.linear("first start", () => firstStart(rig, [schema]));
  await rig.linear("restart with 5 more migrations", () => restartWith(cluster, [schema, ...columns]));
}

const NOTES = `
  CREATE TABLE notes (id INTEGER PRIMARY KEY, row INTEGER REFERENCES rows, text TEXT);
  CREATE UNIQUE INDEX of_row ON notes (row);
  INSERT INTO notes SELECT id, id, text FROM rows`;
const REBUILD_NOTES = `
  CREATE TABLE new_notes (id INTEGER PRIMARY KEY, row INTEGER NOT NULL REFERENCES rows, text TEXT);
  INSERT INTO new_notes SELECT id, row, text FROM notes;
  DROP TABLE notes;
  ALTER TABLE new_notes RENAME TO notes;
  CREATE UNIQUE INDEX of_row ON notes (row)`;

async function rows(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openDatabases(rig, SQL_PROGRAM);
  await oneByOne(10, (at) => store.run("add", at * size, Math.ceil(size / 10)));
  const migrations = [ROWS_SCHEMA];
  const append = (migration: string): Promise<void> => {
    migrations.push(migration);
    return restartWith(cluster, [...migrations]);
  };
  await rig.linear("fill a table with a foreign key", () => append(NOTES));
  await rig.constant("restart without a migration", () => restartWith(cluster, [...migrations]));
  await rig.constant("add an empty table", () => append("CREATE TABLE tags (id INTEGER PRIMARY KEY)"));
  await rig.constant("add a column", () => append("ALTER TABLE rows ADD note TEXT"));
  await rig.linear("rebuild a table", () => append(REBUILD_NOTES));
}

async function sqlTimers(rig: Rig, size: number): Promise<void> {
  const transactions = {
    set({ now, at }: TransactionContext, ids: readonly number[]): void {
      for (const id of ids) at(`timer ${id}`, now + DAY_MS + id, ["set", []]);
    },
  };
  const { cluster, store } = await openDatabases(rig, { migrations: [ROWS_SCHEMA], transactions });
  for (const ids of chunks(size, 100)) await store.run("set", ids);
  await finish(cluster, store.node.takeSnapshot());
  await rig.linear("restart", () => restartWith(cluster, [ROWS_SCHEMA]));
  await rig.linear("restart with a new column", () =>
    restartWith(cluster, [ROWS_SCHEMA, "ALTER TABLE rows ADD note TEXT"]),
  );
}
