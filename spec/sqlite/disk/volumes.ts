import fs from "node:fs";
import { basename, dirname } from "node:path";
import Database from "better-sqlite3";
import { of } from "rxjs";
import { MemoryStorage } from "../../../lib/index.js";
import type { Sql } from "../../../lib/open/sqlite/index.js";
import type { TestClock } from "../../../lib/testing/test-clock.js";
import { openTestDatabases } from "../../../lib/testing/test-databases.js";
import { defined } from "../../support/defined.js";
import { catchWarnings } from "../../support/warnings.js";
import { DOCS, MIB, names } from "./support.js";

/** Databases in virtual time, each on a volume that another program fills. Without free space, their inserts fail. */
export async function onVolumes(ids = ["a", "b", "c"], totalMib = 400) {
  let freeMib: Readonly<Record<string, number>> = {};
  const freeIn = (directory: string): number => freeMib[ids[Number(basename(directory))] ?? ""] ?? totalMib;
  const statfs = jest
    .spyOn(fs, "statfsSync")
    .mockImplementation((path) => ({ bsize: MIB, blocks: totalMib, bavail: freeIn(String(path)) }) as fs.StatsFs);
  const inserts = failInserts((directory) => freeIn(directory) === 0);
  // Only a storage that measures itself has events about its disk.
  const usage = of({ logBytes: 0, snapshotBytes: 0, stateBytes: 0 });
  Object.assign(MemoryStorage.prototype, { space: { usage, freeBytes: Infinity, logBytesAfter: () => 0 } });
  const warnings = catchWarnings(/RXRAFT_DISK_LOW/);
  const cluster = await openTestDatabases({ ...DOCS, ids, queries: { names: ({ sql }: { sql: Sql }) => names(sql) } });
  for (const id of ids) await cluster.member(id).run("remove", "nothing");
  const all = () => ids.map((id) => cluster.member(id));
  /** `cluster.advance` would take real time while a member has entries to apply. */
  async function advance(ms: number): Promise<void> {
    const clock = cluster.clock as TestClock;
    for (const end = clock.now() + ms; clock.now() < end; await clock.nextRound()) if (!clock.isBusy) clock.skip(end);
  }
  return {
    advance,
    cluster,
    warnings,
    all,
    codes: () => all().map(({ metrics }) => defined(metrics.value.problems).map(({ code }) => code)),
    /** Sets the free MiB of these members, empties the other volumes, and lets the members notice it. */
    async leave(mib: typeof freeMib, waitMs = 4_000): Promise<void> {
      freeMib = mib;
      await advance(waitMs);
    },
    async [Symbol.asyncDispose](): Promise<void> {
      await cluster.close();
      Reflect.deleteProperty(MemoryStorage.prototype, "space");
      for (const spy of [statfs, inserts]) spy.mockRestore();
      warnings[Symbol.dispose]();
    },
  };
}

export function failInserts(isFull: (directory: string) => boolean): jest.SpyInstance {
  const probe = new Database(":memory:");
  const statements = Object.getPrototypeOf(probe.prepare("SELECT 1")) as Database.Statement;
  probe.close();
  const { run } = statements;
  return jest.spyOn(statements, "run").mockImplementation(function (this: Database.Statement, ...values) {
    if (this.source.startsWith("INSERT") && isFull(dirname(this.database.name)))
      throw new Database.SqliteError("database or disk is full", "SQLITE_FULL");
    return run.apply(this, values);
  });
}
