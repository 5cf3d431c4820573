/** A SQLite database that every node of a cluster has. Copy this file, machine.ts and file.ts into your project. */
import { homedir } from "node:os";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { distinctUntilChanged, endWith, ignoreElements, map, type Observable, startWith, takeUntil } from "rxjs";
import {
  type ClientSession,
  onDisk,
  type OpenNodeOptions,
  openRaftNode,
  openSession,
  ProposalIndeterminateError,
  type RaftNode,
  type ReadOptions,
  type SessionCommand,
  SessionExpiredError,
  type SessionResult,
  TimeoutError,
  withSessions,
} from "rxraft";
import {
  type Command,
  type Query,
  type Result,
  resultCodec,
  type Schema,
  SqliteMachine,
  type Transactions,
} from "./machine.js";

export interface SqliteOptions<T extends Transactions> extends Schema<T> {
  /** The options of `openRaftNode`. The database is in the folder `state` of `dataDir`. */
  readonly node: Omit<OpenNodeOptions<SessionCommand<Command>, SessionResult<Result>, Query, unknown>, "stateMachine">;
  /** The version that has brought each transaction. Default 1. For a new transaction, add a migration, if only "". */
  readonly since?: { readonly [Name in keyof NoInfer<T>]?: number };
}

/** A transaction has thrown an error with this message, and has had no effect. */
export class TransactionRefusedError extends Error {
  override readonly name = "TransactionRefusedError";
}

type ArgumentsOf<F> = F extends (context: never, ...args: infer Args) => unknown ? Args : never;

/** Starts this process's node. Everything in rxraft that takes a node also takes the returned database. */
export async function openSqlite<T extends Transactions>(options: SqliteOptions<T>): Promise<ReplicatedSqlite<T>> {
  const dataDir = options.node.dataDir.replace(/^~(?=$|[\\/])/, homedir);
  const machine = new SqliteMachine(join(dataDir, "state"), options);
  const stateMachine = withSessions(onDisk<Command, Result, Query, unknown>(machine), {
    resultCodec,
    version: options.migrations.length,
    versionOf: ({ version }) => version,
  });
  return new ReplicatedSqlite(await openRaftNode({ ...options.node, dataDir, stateMachine }), machine, options);
}

export class ReplicatedSqlite<T extends Transactions> {
  #session: ClientSession<Command, Result> | null = null;
  #opening: Promise<ClientSession<Command, Result>> | null = null;

  constructor(
    readonly node: RaftNode<SessionCommand<Command>, SessionResult<Result>, Query, unknown>,
    private readonly machine: SqliteMachine,
    private readonly options: SqliteOptions<T>,
  ) {}

  /**
   * Runs a transaction on every node, exactly once, and resolves with its result. First waits until every member knows
   * the transaction's version, and migrates to that version.
   * @throws {TransactionRefusedError} if the transaction has thrown. Also throws the errors of `ClientSession.propose`.
   */
  async run<Name extends keyof T & string>(name: Name, ...args: ArgumentsOf<T[Name]>): Promise<ReturnType<T[Name]>> {
    if (!Object.hasOwn(this.options.transactions, name)) throw new RangeError(`there is no transaction "${name}"`);
    return (await this.#propose(name, args, this.options.since?.[name] ?? 1)) as ReturnType<T[Name]>;
  }

  /**
   * Resolves once this node's database has at least this version. It waits as long as the node runs: for a leader, for
   * every member to know the version, and for a new node to catch up.
   */
  async migrate(version: number): Promise<void> {
    while (this.machine.version < version) {
      await this.#propose(null, [], version).catch((error: unknown) => {
        if (!(error instanceof TimeoutError || error instanceof ProposalIndeterminateError)) throw error;
      });
    }
  }

  /** Answers a query. By default, it sees every transaction that any node has acknowledged before the call. */
  async read<A>(query: Query<A>, options?: ReadOptions): Promise<A> {
    return (await this.node.read(query, options)) as A;
  }

  /** Emits the answer of this node's database, and again whenever the answer changes. Ends when the node does. */
  live<A>(query: Query<A>): Observable<A> {
    return this.machine.changes.pipe(
      startWith(undefined),
      map(() => this.machine.query(query)),
      distinctUntilChanged<A>(isDeepStrictEqual),
      takeUntil(this.node.serverMetrics.pipe(ignoreElements(), endWith(null))),
    );
  }

  /** Stops the node and closes the database. The session expires by itself. */
  stop(): Promise<void> {
    return this.node.stop();
  }

  async #propose(name: string | null, args: readonly unknown[], version: number): Promise<unknown> {
    const session = this.#session?.state === "open" ? this.#session : await (this.#opening ??= this.#openSession());
    try {
      // The machine's `prepare` fills in `now` and `seed`.
      const { value: result } = await session.propose({ name, args, version, now: 0, seed: "" });
      if ("refusal" in result) throw new TransactionRefusedError(result.refusal);
      return result.value;
    } catch (error) {
      if (!(error instanceof SessionExpiredError)) throw error;
      return await this.#propose(name, args, version); // the command has had no effect
    }
  }

  async #openSession(): Promise<ClientSession<Command, Result>> {
    try {
      return (this.#session = await openSession(this.node));
    } finally {
      this.#opening = null;
    }
  }
}
