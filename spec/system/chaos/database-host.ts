import { ActionRefusedError, type Job, pipeTransitions, RaftError } from "../../../lib/index.js";
import { type DatabaseStore, openDatabase, type Sql } from "../../../lib/open/sqlite/index.js";
import { defined } from "../../support/defined.js";
import type { TicketRow } from "./database-checks.js";
import { sinkIn } from "./pipe-sink.js";
import { adoptMembers, type Failure, failureOf, type StoreListener, type StoreOptions } from "./store-host.js";

export interface DatabaseHostOptions extends Omit<StoreOptions, "httpPort"> {
  /** Gets the values of the pipe. */
  readonly sinkDir: string;
}

export type DatabaseOrder =
  | { readonly type: "draw"; readonly drawer: string }
  /** Reads the newest row, or all rows by ticket. */
  | { readonly type: "newest" | "all" }
  /** Makes these nodes the voters unless they are, then reads the newest row. */
  | { readonly type: "settle"; readonly members: Readonly<Record<string, string>> };

export type DatabaseAnswer =
  ({ readonly type: "drawn" } & TicketRow) | { readonly type: "rows"; readonly rows: readonly TicketRow[] } | Failure;

type DatabaseListener = Omit<StoreListener, "onRecord" | "onLag">;

/** Nothing is unique, so that a doubled write leaves a row for the checks to find. */
const SCHEMA = `
  CREATE TABLE tickets (ticket INTEGER, drawer TEXT, own INTEGER, code TEXT DEFAULT (hex(randomblob(8))));
  CREATE INDEX by_ticket ON tickets (ticket);
  CREATE INDEX by_drawer ON tickets (drawer, own)`;

const TRANSACTIONS = {
  /** Reads before it writes, so a run on outdated rows logs a wrong number. */
  draw({ sql }: { readonly sql: Sql }, drawer: string): TicketRow {
    const [last] = newest(sql);
    const [lastOwn] = sql<TicketRow>`SELECT * FROM tickets WHERE drawer = ${drawer} ORDER BY own DESC LIMIT 1`;
    const [ticket, own] = [(last?.ticket ?? 0) + 1, (lastOwn?.own ?? 0) + 1];
    const [row] =
      sql<TicketRow>`INSERT INTO tickets (ticket, drawer, own) VALUES (${ticket}, ${drawer}, ${own}) RETURNING *`;
    return defined(row);
  },
};

/** Small, so that a member often needs the leader's database after a fault. */
const SNAPSHOT_POLICY = { entries: 100, keepEntries: 20 };
/** Many faults outlast this TTL, so the pipe often moves to another member. */
const PIPE = { ttlMs: 3000, maxBatch: 20 };

/** A SQLite database that hands out tickets, and pipes them to files. */
export class DatabaseHost {
  static async open(
    { peers, sinkDir, ...node }: DatabaseHostOptions,
    listener: DatabaseListener,
  ): Promise<DatabaseHost> {
    const db = await openDatabase({
      node: {
        ...node,
        ...(peers === null ? {} : { peers }),
        snapshotPolicy: SNAPSHOT_POLICY,
        reporter: (event) => listener.onEvent(event),
      },
      migrations: [SCHEMA],
      transactions: TRANSACTIONS,
    });
    db.state.subscribe({ error: (error: unknown) => listener.onFailed(error) });
    const onError = (error: unknown): void =>
      isOfFault(error) ? listener.onJobError(error) : listener.onFailed(error);
    const pipe = pipeTransitions(db, "tickets", sinkIn(sinkDir, node.id), { onError, ...PIPE });
    return new DatabaseHost(db, pipe, listener);
  }

  private constructor(
    private readonly db: DatabaseStore<typeof TRANSACTIONS>,
    private readonly pipe: Job,
    private readonly listener: DatabaseListener,
  ) {}

  /** Never rejects. */
  async handle(order: DatabaseOrder): Promise<DatabaseAnswer> {
    try {
      if (order.type === "draw") return { type: "drawn", ...(await this.db.run("draw", order.drawer)) };
      if (order.type === "settle") await adoptMembers(this.db.node, order.members);
      return { type: "rows", rows: await this.db.read(order.type === "all" ? all : newest) };
    } catch (error) {
      if (!isOfFault(error)) this.listener.onFailed(error);
      return failureOf(error);
    }
  }

  async stop(): Promise<void> {
    await this.pipe.stop();
    await this.db.stop();
  }
}

/** The transaction never throws, so no fault excuses a refusal. */
function isOfFault(error: unknown): boolean {
  if ((error as NodeJS.ErrnoException).code === "EFBIG") return true; // a limit on file sizes also holds for the sink
  return error instanceof RaftError && !(error instanceof ActionRefusedError);
}

function newest(sql: Sql): TicketRow[] {
  return sql<TicketRow>`SELECT * FROM tickets ORDER BY ticket DESC LIMIT 1`;
}

function all(sql: Sql): TicketRow[] {
  return sql<TicketRow>`SELECT * FROM tickets ORDER BY ticket`;
}
