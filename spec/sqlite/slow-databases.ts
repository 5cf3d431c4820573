import Database from "better-sqlite3";
import type { DatabaseOptions } from "../../lib/open/sqlite/index.js";
import { NOTES } from "./databases.js";
import { VirtualDatabases } from "./virtual-databases.js";

/** Gives each new connection the SQL function `slow(ms)`, until the mocks are restored. */
export function addSlowFunction(block: (ms: number) => void): void {
  const prepare = Reflect.get(Database.prototype, "prepare") as (text: string) => never;
  const known = new WeakSet<object>();
  jest.spyOn(Database.prototype, "prepare").mockImplementation(function (this: Database.Database, text) {
    if (!known.has(this)) this.function("slow", (ms) => (block(Number(ms)), 1));
    known.add(this);
    return prepare.call(this, text);
  });
}

/** Members that time their statements, and whose `slow(ms)` takes virtual time. */
export async function slowDatabases<T extends NonNullable<DatabaseOptions["transactions"]>>(
  emptyDirectory: () => string,
  transactions: T,
  migration = NOTES,
): Promise<VirtualDatabases<T>> {
  const cluster = new VirtualDatabases<T>();
  cluster.timesStatements = true;
  addSlowFunction((ms) => (cluster.computedMs += ms));
  // The members share their clock, so no election may follow from its leaps.
  const options = { electionTimeoutMinMs: 60_000, electionTimeoutMaxMs: 90_000, heartbeatIntervalMs: 2_000 };
  await cluster.open(emptyDirectory, { migrations: [migration], transactions }, options);
  while (cluster.members.some(({ state }) => state.value.version === 0)) await cluster.advance(1_000);
  return cluster;
}
