// Members with real files and threads: their log, their starts and their backups.
import { join } from "node:path";
import { firstValueFrom, lastValueFrom, take } from "rxjs";
import { NO_TIMEOUT_MS, nodeOnFiles } from "../clusters.js";
import { command } from "../http.js";
import { inWaves, oneByOne } from "../loops.js";
import { endedChildrenCpuMs } from "../../usage.js";
import { COUNTER, fill, rowOf, ROWS_SCHEMA, SQL_PROGRAM, tableProgram } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const FILES: readonly Case[] = [
  { name: "log", size: 8_300, maxSize: 9_000, unit: "entries", run: log },
  { name: "files-reducer", size: 19_000, unit: "rows", run: reducer },
  { name: "files-sql", size: 21_000, unit: "rows", run: database },
];

type Node = Awaited<ReturnType<typeof nodeOnFiles>>;

async function start<S, A>(rig: Rig, node: Node, program: { initial: S; reducer: (state: S, action: A) => S }) {
  const store = await rig.library.rxraft.openReplicated({
    node: { ...node, requestTimeoutMs: NO_TIMEOUT_MS },
    ...program,
  });
  rig.atEnd(() => store.stop());
  await store.read();
  return store;
}

async function log(rig: Rig, size: number): Promise<void> {
  const node = await nodeOnFiles(rig);
  const first = await start(rig, node, COUNTER);
  first.transitions.subscribe(rig.observer);
  await rig.linear("write, with `transitions`", () => inWaves(size, (at) => first.dispatch(rowOf(at))));
  await first.stop();

  const store = await rig.linear("restart", () => start(rig, node, COUNTER));
  await rig.linear("`committed()`", () => lastValueFrom(store.node.committed().pipe(take(size))));
  await rig.linear("`for await` of it", async () => {
    let count = 0;
    for await (const _ of rig.library.rxraft.toAsyncIterable(store.node.committed())) if (++count === size) break;
  });
  await rig.linear("`actions()`", () => lastValueFrom(store.actions({ from: 1 }).pipe(take(size))));
  await rig.constant("50 times a late entry", () =>
    oneByOne(50, () => firstValueFrom(store.node.committed({ from: size }))),
  );
}

async function reducer(rig: Rig, size: number): Promise<void> {
  const { checkBackup, restoreBackup, saveBackup } = rig.library.recovery;
  const backup = join(rig.emptyDirectory(), "app.backup");
  const store = await start(rig, await nodeOnFiles(rig), tableProgram(rig));
  await fill(store, size);
  await rig.linear("`saveBackup`", () => saveBackup(store, backup));
  await store.stop();

  const node = await nodeOnFiles(rig);
  await rig.linear("`checkBackup`", () => checkBackup(backup));
  await rig.linear("`restoreBackup`", () => restoreBackup(backup, node));
  await rig.linear("first start", () => start(rig, node, tableProgram(rig)));
}

async function database(rig: Rig, size: number): Promise<void> {
  const { recovery, sqlite } = rig.library;
  const directory = rig.emptyDirectory();
  const [original, backup] = [join(directory, "app.sqlite"), join(directory, "app.backup")];
  const node = await nodeOnFiles(rig);
  async function startAndWrite(id: number) {
    const db = await sqlite.openDatabase({ node: { ...node, requestTimeoutMs: NO_TIMEOUT_MS }, ...SQL_PROGRAM });
    rig.atEnd(() => db.stop());
    await db.run("add", id, 1);
    return db;
  }
  await writeDatabase(original, size);

  await rig.linear(
    "`rxraft import`",
    () => command(rig, "import", original, backup, "--migrations", "1"),
    endedChildrenCpuMs,
  );
  await rig.linear(
    "`rxraft export`",
    () => command(rig, "export", backup, join(directory, "copy.sqlite")),
    endedChildrenCpuMs,
  );
  await rig.linear("`restoreBackup`", () => recovery.restoreBackup(backup, node));
  const db = await rig.linear("first start", () => startAndWrite(-1));
  await rig.constant("snapshot", () => db.node.takeSnapshot());
  await rig.linear("`saveBackup`", () => recovery.saveBackup(db, join(directory, "next.backup")));
  await db.stop();
  await rig.constant("restart", () => startAndWrite(-2));
}

async function writeDatabase(file: string, size: number): Promise<void> {
  const { default: Driver } = await import("better-sqlite3");
  const plain = new Driver(file);
  plain.exec(ROWS_SCHEMA);
  plain.exec(`
    WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < ${size})
    INSERT INTO rows SELECT id, 'user ' || (id % 997), hex(randomblob(100)) FROM ids`);
  plain.close();
}
