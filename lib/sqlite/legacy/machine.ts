import { randomUUID } from "node:crypto";
import type { Statement } from "better-sqlite3";
import type { Clock, Committed } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import type { Executed } from "../statements/execute.js";
import { prepared } from "../statements/runner.js";
import { type Call, isCall, isMigration, type Migration } from "../entries/calls.js";
import type { BatchReport, Connected, InnerMachine } from "../applying/inner-machine.js";
import type { OwnTables } from "../file/own-tables.js";
import { applyCalls, type ApplyContext, applyMigration } from "./apply.js";
import { Connection, type Rules } from "./connection.js";
import { doubtAbout } from "./doubt.js";
import type { SlowStatements } from "../statements/slow-statements.js";

interface LegacyParts extends Pick<ApplyContext, "program" | "exceptions" | "bugs"> {
  readonly clock: Pick<Clock, "wallTime">;
  readonly slow: SlowStatements;
  /** False if no comparison could end a doubt. */
  readonly compares: boolean;
  /** The number of migrations before the batch. */
  readonly version: () => number;
  /** Gives the file a new connection. `reattach` must follow. */
  readonly reconnect: () => void;
  /** Takes the connection into use. */
  readonly reattach: () => void;
}

/**
 * The rules of `openSqlite`: every member runs each transaction. They hold up to the entry of the changeover, also on a
 * member of `openDatabase`. Only a doubt outlasts that entry.
 */
export class LegacyMachine implements InnerMachine {
  /** Means nothing after the changeover. */
  rules: Rules = "example";
  /** See `doubt.ts`. */
  doubtedAt: LogIndex | null = null;
  /** The size of the results that were stored since `boundResults` has last dropped some. */
  newResultBytes = 0;
  private context: (ApplyContext & Connected) | null = null;

  constructor(private readonly parts: LegacyParts) {}

  /**
   * Reads what new rows say, also after the changeover.
   */
  load(tables: OwnTables): void {
    this.doubtedAt = this.parts.compares ? tables.doubtedAt : null;
    if (!tables.logsEffects)
      this.rules = tables.migrations.some(({ refusal }) => refusal === null) ? "strict" : "example";
  }

  connect(connected: Connected): void {
    const { program, exceptions, bugs, slow } = this.parts;
    const { file, calendar } = connected;
    const connection = new Connection(file.db, this.rules, calendar, slow);
    this.context = { program, exceptions, bugs, connection, ...connected };
  }

  prepare(call: Call): Call {
    return { ...call, now: this.parts.clock.wallTime(), seed: randomUUID() };
  }

  apply(batch: readonly Committed<unknown>[], mark: string): BatchReport {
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

  /** @throws {DivergedError} while this member may lack acknowledged writes. */
  requireNoDoubt(): void {
    if (this.doubtedAt !== null) throw doubtAbout(this.doubtedAt);
  }

  /** The next checkpoint stores this. After a crash before it, the next comparison ends the doubt again. */
  endDoubt(): void {
    this.doubtedAt = null;
  }

  storeEndOfDoubt(tables: OwnTables): void {
    if (this.doubtedAt === null && tables.doubtedAt !== null) tables.doubtedAt = null;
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
    const { program, version, compares } = this.parts;
    const mayDoubt = version() < program.migrations.length && this.rules === "strict" && compares;
    const outcomes = applyCalls(this.place, batch, mark, mayDoubt);
    const doubtedAt = mayDoubt ? this.place.tables.doubtedAt : null;
    if (batch.some(({ index }) => index === doubtedAt)) this.doubtedAt = doubtedAt;
    for (const outcome of outcomes) this.newResultBytes += (outcome.ok ? outcome.result : outcome.message)?.length ?? 0;
    const changesOnlyRows = batch.every(({ command }) => isCall(command) && command.name !== null);
    return { outcomes, changesOnlyRows, hasLoggedMigration: false };
  }

  private get place(): ApplyContext & Connected {
    invariant(this.context !== null, () => "the rules of openSqlite are used without a connection");
    return this.context;
  }
}
