import type { AnyPeers, PeersOption } from "../../base/peers-option.js";
import type { NoQueries, Queries } from "../../store/queries/interface.js";
import { openMember } from "./assemble.js";
import { checkOptions, type CommonOptions, type OnCreated } from "./options.js";
import type { Program, Sql, Transactions } from "../../sqlite/base/program.js";
import type { SqliteStore } from "../../sqlite/store.js";
import { LegacyMember } from "../../sqlite/legacy/member.js";

export interface SqliteOptions<T extends Transactions, Q = NoQueries, Peers = PeersOption>
  extends Program<T>, CommonOptions<Peers> {
  /** What `query` and `follow` may ask, also from clients. They only read. */
  readonly queries?: Q & Queries<{ readonly sql: Sql; readonly user: string }>;
}

/**
 * Like `openDatabase`, but the log holds the names and arguments of transactions, and each member runs them. So a
 * transaction must be deterministic, and must never change its meaning.
 *
 * @deprecated Use `openDatabase`. Change only the name, and restart one member after the other.
 * @throws {ConfigError} if an option is wrong.
 * @throws {StorageError} if better-sqlite3 does not load, or the cluster has changed over to `openDatabase`.
 */
export async function openSqlite<T extends Transactions, Q = NoQueries, Peers extends AnyPeers = AnyPeers>(
  options: SqliteOptions<T, Q, PeersOption<Peers>>,
  onCreated?: OnCreated,
): Promise<SqliteStore<T, Q>> {
  checkOptions(options, "openSqlite");
  const program = {
    migrations: [...options.migrations],
    transactions: options.transactions,
    since: options.since ?? {},
  };
  const store = await openMember(options, onCreated, { program, memberOf: (parts) => new LegacyMember(parts) });
  return store as unknown as SqliteStore<T, Q>;
}
