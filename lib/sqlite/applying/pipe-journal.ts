import { encodeCommand } from "../../base/codec/index.js";
import { LOGGED_BUFFER_FORMAT } from "../../base/formats.js";
import { RaftError, StorageError, StorageFullError } from "../../base/errors.js";
import type { LogIndex } from "../../core/entry.js";
import { describeBytes } from "../../events/words.js";
import { FULL_SEGMENT, Journal, type JournalView, type Segment } from "../../store/coordination/pipes/journal.js";
import type { Journaling } from "../../store/coordination/pipes/pipe-service.js";
import { type Row, sizeOf } from "../../store/coordination/pipes/rows.js";
import type { StoreEntry } from "../../store/reducer/replicated-machine.js";
import type { Upkeep } from "../disk/upkeep.js";
import { type Database, reasonOf } from "../base/driver.js";
import { actionCodec } from "../entries/calls.js";
import { journalNameOf } from "../file/own-tables.js";
import { isKind, isOfSqlBatch } from "../entries/effects.js";
import { JournalTable, storedCountOf } from "./pipe-journal-table.js";
import type { AppliedBatch } from "./open-transaction.js";

/** What the journal needs of the state machine. */
interface Context {
  readonly hasChangedOver: () => boolean;
  readonly upkeep: () => Upkeep;
  /** Runs a use of the connection. */
  readonly reading: <T>(read: () => T) => T;
}

type RowSource = Pick<StoreEntry<unknown>, "index" | "command" | "format"> & {
  readonly entryContext?: { readonly user: string };
};

/** The journal of the pipes in a database. Only the rows since the last commit are in memory. */
export class DatabaseJournal implements Journaling {
  readonly isDatabase = true;
  readonly journal = new Journal((segment) => this.read(segment));
  /** Null until the first entry of a pipe. */
  private table: JournalTable | null = null;
  private storedBytes = 0;
  /** The file grows by at most this many times the size of the segments, because each may waste a page. */
  private overhead = 1;

  constructor(private readonly context: Context) {}

  get hasTable(): boolean {
    return this.table !== null;
  }

  /** By how much the journal may still make the database grow. The application's rows must leave that free. */
  get reservedBytes(): number {
    return Math.ceil(this.overhead * Math.max(0, this.journal.maxBytes - this.storedBytes));
  }

  obstacle(): string | null {
    return this.context.hasChangedOver() ? null : "the cluster has not switched to openDatabase yet";
  }

  /** Otherwise the reservation itself would stop the writes. */
  requireRoom(maxBytes: number): void {
    const upkeep = this.context.upkeep();
    const neededBytes = this.overhead * (maxBytes - this.journal.maxBytes);
    this.context.reading(() => upkeep.makeRoom());
    const { growthBytes } = upkeep.leeway;
    if (neededBytes < growthBytes) return;
    throw new StorageFullError(
      `the backlog of the pipe may need ${describeBytes(neededBytes)}, and no majority of the members has room for more than ${describeBytes(growthBytes)}; lower its maxBacklogBytes`,
    );
  }

  /** Goes on with a new connection to the same rows. */
  connect(db: Database): void {
    const name = journalNameOf(db);
    this.overhead = 1 + (db.pragma("page_size", { simple: true }) as number) / FULL_SEGMENT.bytes;
    this.table = name === null ? null : new JournalTable(db, name);
  }

  /** Call it after `connect`, if the rows are new. */
  load(): void {
    const view = this.table?.read();
    this.journal.restore(view);
    this.noteStored(view);
  }

  /** Adds the entries of a batch. If `commitLater` throws, the journal stays as it was, like the rows. */
  record(
    batch: readonly StoreEntry<unknown>[],
    wills: ReadonlySet<LogIndex> | null,
    commitLater: (part: AppliedBatch["journal"]) => void,
  ): void {
    const { journal } = this;
    if (this.table === null) return commitLater(undefined);
    const before = journal.view();
    try {
      batch.forEach((entry) => {
        if (entry.pipe !== undefined) return journal.apply(entry, entry.pipe);
        const row = journal.hasPipes ? rowOf(entry, wills) : null;
        if (row !== null) journal.add(entry, row);
      });
      const view = journal.view();
      commitLater({ write: () => this.table?.write(view), onCommitted: () => this.noteStored(view) });
    } catch (error) {
      journal.restore(before);
      throw error;
    }
  }

  private read(segment: Segment): Uint8Array {
    try {
      return this.context.reading(() => (this.table as JournalTable).load(segment));
    } catch (cause) {
      if (cause instanceof RaftError) throw cause;
      throw new StorageError(
        "read",
        `the backlog of the pipes can't be read (${reasonOf(cause)}); check this member's disk`,
        { cause },
      );
    }
  }

  private noteStored(view: JournalView | undefined): void {
    const { segments = [], tail = [] } = view ?? {};
    for (const segment of segments.slice(storedCountOf(segments))) segment.rows = null;
    this.storedBytes = segments.reduce((sum, { length }) => sum + length, tail.length);
  }
}

/** What the entry of a trial will count against the journal's bound. */
export function transitionBytesOf(command: unknown, user = ""): number {
  const row = rowOf({ index: 0, command, format: LOGGED_BUFFER_FORMAT, entryContext: { user } }, null);
  return row === null ? 0 : sizeOf(row);
}

/** Has the outcome that the caller has got. A member with wrong rows may have rolled the entry back, and may run the pipe. */
function rowOf(
  { index, command, format = 0, entryContext }: RowSource,
  wills: ReadonlySet<LogIndex> | null,
): Row | null {
  if (isKind("migration", command)) return { index, nth: 1, origin: "migration", time: command.now };
  if (!isKind("effect", command)) return null;
  const { timer, outcome } = command;
  if (isOfSqlBatch(command)) {
    // Its values may be secrets, and even an error of SQLite may quote one.
    const refusal = outcome.ok ? undefined : "a statement of the batch has failed";
    return { index, nth: 1, origin: "dispatch", time: command.now, hasNow: true, user: entryContext?.user, refusal };
  }
  const ofTimer = wills?.has(index) === true ? "will" : "timer";
  return {
    index,
    nth: 1,
    origin: timer === undefined ? "dispatch" : ofTimer,
    time: command.now,
    hasNow: true,
    hasCustomCodec: false,
    action: encodeCommand(actionCodec, command.action, Infinity, 0, format >= LOGGED_BUFFER_FORMAT),
    value: outcome.ok ? outcome.result : undefined,
    user: entryContext?.user,
    timer,
    refusal: outcome.ok ? undefined : outcome.message,
  };
}
