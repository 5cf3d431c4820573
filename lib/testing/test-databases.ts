import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { refuseUnknownOptions } from "../base/check.js";
import { ConfigError } from "../base/errors.js";
import type { NodeId } from "../core/entry.js";
import { isRecord } from "../core/is-record.js";
import type { Entry } from "../sqlite/entries/calls.js";
import { openDatabaseIn } from "../open/sqlite/open.js";
import type { DatabaseOptions } from "../open/sqlite/options.js";
import type { ActionOf, AnyTransactions, DatabaseTransactions, SqliteState } from "../sqlite/base/program.js";
import type { DatabaseStore } from "../sqlite/store.js";
import type { RemoteStore, Store } from "../store/interface.js";
import type { NoQueries } from "../store/queries/interface.js";
import type { SessionCommand } from "../store/sessions/session-command.js";
import type { TestClientOptions } from "./test-clients.js";
import { type CommonOptions, MemoryCluster, type TestCluster, withChanges } from "./test-cluster.js";

type Program<T, Q, Orm> = Omit<DatabaseOptions<T, Q, Orm>, "node">;

type Client<T extends AnyTransactions, Q> = NonNullable<DatabaseStore<T, Q>["~calls"]> &
  RemoteStore<SqliteState, ActionOf<T>, ReturnType<T[keyof T]>, Q>;

export interface TestDatabasesOptions<T = DatabaseTransactions, Q = NoQueries, Orm = never>
  extends CommonOptions<SessionCommand<Entry>>, Program<T, Q, Orm> {}

/** A test cluster of SQLite databases. Its members compare their rows as in production, not after each call. */
export interface TestDatabases<T extends AnyTransactions, Q = NoQueries, Orm = never> extends TestCluster<
  DatabaseStore<T, Q>
> {
  restart(id: NodeId): Promise<DatabaseStore<T, Q>>;
  /** Restarts a member with other options, such as new `migrations` and `transactions`. Its later restarts keep them. */
  restart<T2 extends DatabaseTransactions<Orm2>, Q2 = Q, Orm2 = Orm>(
    id: NodeId,
    changes: Partial<Program<T2, Q2, Orm2>> & Required<Pick<Program<T2, Q2, Orm2>, "transactions">>,
  ): Promise<DatabaseStore<T2, Q2>>;
  restart<Q2 = Q>(
    id: NodeId,
    changes: Partial<Omit<Program<T, Q2, Orm>, "transactions">>,
  ): Promise<DatabaseStore<T, Q2>>;
  /** Opens a remote store, as `connect` of `rxraft/client` does, but without HTTP. `close()` stops it. */
  connect(options?: TestClientOptions<SqliteState, ActionOf<T>>): Promise<Client<T, Q>>;
  /** Lets everything between a remote store and the members vanish, until `heal()`. */
  cutOff(client: Pick<Store<unknown, never>, "stop">): void;
}

/**
 * Starts three members of `openDatabase`, and resolves once they have a leader. Their logs and their network are in
 * memory. Their databases are temporary files, which `close()` deletes.
 * @throws {ConfigError} if an option is wrong.
 * @throws {StorageError} if better-sqlite3 does not load.
 * @example
 * await using cluster = await openTestDatabases({ migrations, transactions });
 * await cluster.member('b').run('add', 'buy milk');
 */
export async function openTestDatabases<T extends DatabaseTransactions<Orm>, Q = NoQueries, Orm = never>(
  options: TestDatabasesOptions<T, Q, Orm>,
): Promise<TestDatabases<T, Q, Orm>> {
  if (!isRecord(options))
    refuseUnknownOptions(options, ["migrations", "transactions", "ids", "node", "startTime", "jumps"]);
  const { ids: _ids, startTime: _startTime, jumps: _jumps, node, ...first } = options;
  if (isRecord(node) && "dataDir" in node)
    throw new ConfigError([
      {
        option: "node.dataDir",
        value: node.dataDir,
        allowed: "none, because a test cluster makes its own directories",
      },
    ]);
  let root: string | undefined;
  const openMember = withChanges(first, "{ migrations, transactions }", async (_, wiring, program) => {
    root ??= await mkdtemp(join(tmpdir(), "rxraft-test-"));
    // An id is no safe name for a directory: it may be "..", or differ from another only in case.
    const directory = join(root, String(Object.keys(wiring.peers).indexOf(wiring.id)));
    return openDatabaseIn<T, Q, Orm>(directory, { ...program, node: { ...node, ...wiring } as never });
  });
  const cluster = await MemoryCluster.open(options, openMember, async () => {
    if (root !== undefined) await rm(root, { recursive: true, force: true });
  });
  return cluster as TestCluster<DatabaseStore<T, Q>> as TestDatabases<T, Q, Orm>;
}
