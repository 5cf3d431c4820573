/** What `SqliteMachine` shares with the two machines that apply its log. */
import type { Statement } from "better-sqlite3";
import type { LogIndex } from "../../core/entry.js";
import type { Reduced, StoreEntry } from "../../store/reducer/replicated-machine.js";
import type { DatabaseDisk } from "../disk/disk.js";
import type { Database } from "../base/driver.js";
import type { Executed } from "../statements/execute.js";
import type { DatabaseFile } from "../file/file.js";
import type { OwnTables } from "../file/own-tables.js";
import type { VersionWatch } from "../file/version-watch.js";

export interface InnerMachine {
  /** Goes on with a new connection to the same rows. */
  connect(connected: Connected): void;
  apply(input: BatchInput): BatchReport;
  /** Runs a statement of a query. */
  read(run: () => Executed): Executed;
  statementOf(text: string): Statement;
}

export interface BatchInput {
  readonly batch: readonly StoreEntry<unknown>[];
  readonly mark: string;
  /** The latest entry that is not of a pipe. */
  readonly changedAt: LogIndex;
  /** Gets the index of each entry that fires a will. */
  readonly wills: Set<LogIndex> | null;
}

export interface BatchReport {
  readonly outcomes: Reduced[];
  /** False if the logged migrations may have changed too. */
  readonly changesOnlyRows: boolean;
  /** True if the batch has added to the logged migrations. */
  readonly hasLoggedMigration: boolean;
}

/** What exists while the database is open. */
export interface Files {
  readonly file: DatabaseFile;
  readonly calendar: Database;
  readonly disk: DatabaseDisk;
  readonly versions: VersionWatch;
}

/** Is valid until the file gets a new connection. */
export interface Connected extends Files {
  readonly tables: OwnTables;
}
