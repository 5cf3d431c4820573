/** Runs the code of `examples/orders` on a virtual clock. */
import { randomUUID } from "node:crypto";
import { drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { pause } from "../../lib/base/waits.js";
import type { DatabaseStore, Sql, TransactionContext } from "../../lib/open/sqlite/index.js";
import { defined } from "../support/defined.js";
import { execute } from "./databases.js";
import { VirtualDatabases } from "./virtual-databases.js";

export const PER_SECOND = 300;
export const USERS = 1_000;
const EXAMPLE = "../../examples/orders";
const MIGRATIONS = readMigrationFiles({ migrationsFolder: "examples/orders/drizzle" }).map(({ sql }) => sql.join(""));

type Transactions = Record<"place" | "purge" | "execute", (context: TransactionContext, text?: string) => unknown>;
type Jobs = Record<string, { stop(): Promise<void> }>;

export class OrdersLoad extends VirtualDatabases<Transactions> {
  private jobs: Jobs = {};

  static async start(emptyDirectory: () => string, env: NodeJS.ProcessEnv = {}): Promise<OrdersLoad> {
    jest.replaceProperty(process, "env", { ...process.env, ...env });
    const { transactions, queries } = loadAfresh("orders.js") as { transactions: Transactions; queries: object };
    const { withPrepared } = loadAfresh("prepared.js") as { withPrepared: (orm: unknown) => unknown };
    const program = {
      migrations: MIGRATIONS,
      orm: (connection: never) => withPrepared(drizzle(connection)),
      transactions: { ...transactions, execute } as Transactions,
      queries,
    };
    const load = await new OrdersLoad().open(emptyDirectory, program);
    await load.advance(3_000);
    return load;
  }

  get db(): DatabaseStore<Transactions> {
    return this.byRole[0];
  }

  async startJobs(): Promise<void> {
    jest.doMock(`${EXAMPLE}/database.js`, () => ({ db: this.db, migrations: MIGRATIONS }));
    this.jobs = loadAfresh("jobs.js") as Jobs;
    await this.advance(1_000);
  }

  /** Orders arrive at the members in turn, whether or not earlier ones have been answered. */
  place(count: number): Promise<unknown[]> {
    const arrive = async (_: unknown, at: number): Promise<unknown> => {
      await pause((1_000 * at) / PER_SECOND, this.clock);
      const options = { user: `user${1_000 + Math.floor(USERS * Math.random())}`, key: randomUUID() };
      return (await defined(this.members[at % 3]).dispatch(["place", "a teapot"], options)).value;
    };
    return this.drive(Promise.all(Array.from({ length: count }, arrive)));
  }

  /** Runs a statement that may use the numbers `i` of the table `n`, from 1 to `count`. */
  async fill(count: number, statement: string): Promise<void> {
    const numbers = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${count})`;
    await this.drive(this.db.run("execute", `${numbers} ${statement}`));
  }

  /** The one value that a query selects. */
  async number(query: (sql: Sql) => unknown[]): Promise<number> {
    const [row] = await this.drive(this.db.read(query));
    return defined(Object.values(row as Record<string, number>)[0]);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.drive(Promise.all(Object.values(this.jobs).map((job) => job.stop())));
    await this.stop();
    jest.restoreAllMocks();
  }
}

/** The example reads its environment, and starts its jobs, as it is loaded. */
function loadAfresh(file: string): unknown {
  let exports: unknown;
  jest.isolateModules(() => void (exports = jest.requireActual(`${EXAMPLE}/${file}`)));
  return exports;
}
