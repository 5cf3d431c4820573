import type { Statement } from "better-sqlite3";
import type { Committed } from "../../base/ports.js";
import { invariant } from "../../core/invariant.js";
import type { Executed } from "../statements/execute.js";
import { prepared } from "../statements/runner.js";
import { isCall, isMigration, type Migration } from "../entries/calls.js";
import type { BatchInput, BatchReport, Connected, InnerMachine } from "../applying/inner-machine.js";
import type { OwnTables } from "../file/own-tables.js";
import { applyCalls, type ApplyContext, applyMigration } from "./apply.js";
import { Connection, type Rules } from "./connection.js";
import type { SlowStatements } from "../statements/slow-statements.js";

interface LegacyParts extends Pick<ApplyContext, "program" | "exceptions" | "bugs"> {
  readonly slow: SlowStatements;
  /** The number of migrations before the batch. */
  readonly version: () => number;
  /** Gives the file a new connection. `reattach` must follow. */
  readonly reconnect: () => void;
  /** Takes the connection into use. */
  readonly reattach: () => void;
}

/**
 * The rules of `openSqlite`: every member runs each transaction. They hold for the entries before the changeover.
 */
export class LegacyMachine implements InnerMachine {
  /** Means nothing after the changeover. */
  rules: Rules = "example";
  private context: (ApplyContext & Connected) | null = null;

  constructor(private readonly parts: LegacyParts) {}

  /** Reads which rules the new rows follow. */
  load(tables: OwnTables): void {
    if (!tables.logsEffects)
      this.rules = tables.migrations.some(({ refusal }) => refusal === null) ? "strict" : "example";
  }

  connect(connected: Connected): void {
    const { program, exceptions, bugs, slow } = this.parts;
    const { file, calendar } = connected;
    const connection = new Connection(file.db, this.rules, calendar, slow);
    this.context = { program, exceptions, bugs, connection, ...connected };
  }

  apply({ batch, mark }: BatchInput): BatchReport {
    const last = batch.at(-1) as Committed<unknown>;
    const { command } = last;
    const isNextMigration = isMigration(command) && command.migration === this.parts.version() + 1;
    return isNextMigration ? this.migrate({ ...last, command }, mark) : this.runCalls(batch, mark);
  }

  read(run: () => Executed): Executed {
    return run();
  }

  statementOf(text: string): Statement {
    return prepared(this.place.file.db, text).statement;
  }

  /** The first migration already follows the strict rules. */
  private migrate(entry: Committed<Migration>, mark: string): BatchReport {
    const { rules } = this;
    this.switchTo("strict");
    const outcomes = applyMigration(this.place, entry, mark);
    if (outcomes.some(({ ok }) => !ok)) this.switchTo(rules);
    return { outcomes, changesOnlyRows: false, hasLoggedMigration: true };
  }

  /** A replaced function stays so as long as its connection. */
  private switchTo(rules: Rules): void {
    if (rules === this.rules) return;
    this.parts.reconnect();
    this.rules = rules;
    this.parts.reattach();
  }

  private runCalls(batch: readonly Committed<unknown>[], mark: string): BatchReport {
    const outcomes = applyCalls(this.place, batch, mark);
    const changesOnlyRows = batch.every(({ command }) => isCall(command) && command.name !== null);
    return { outcomes, changesOnlyRows, hasLoggedMigration: false };
  }

  private get place(): ApplyContext & Connected {
    invariant(this.context !== null, () => "the rules of openSqlite are used without a connection");
    return this.context;
  }
}
