import type { CallOptions } from "../../base/call.js";
import { limitsOf } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import type { DispatchOptions } from "../../store/interface.js";
import type { UserOptions } from "../../store/user-option.js";
import { reasonOf } from "../base/driver.js";
import { HeapBudget } from "../writing/trial/heap-budget.js";
import type { DatabaseMember } from "../database-member.js";
import { inBatch, isOfStatement, runStatements } from "../writing/trial/sql-batch.js";
import { StatementCache } from "../statements/execute.js";
import { valueCodec } from "../entries/calls.js";
import { isExport, isNeedlessInExport, setsSequence, turnsKeysOff } from "../text/export-script.js";
import type { SqliteMachine } from "../machine.js";
import type { PlainSql, Plan, SqlBatch, StatementResult, StoreCalls } from "../base/plain-sql.js";
import { asTransactionRefused, TransactionRefusedError } from "../base/refusal.js";
import { parse, valuesFor } from "./parse.js";
import { copyText } from "../../base/copy-text.js";

interface Parts {
  readonly store: StoreCalls;
  readonly machine: Pick<SqliteMachine, "access">;
  readonly member: Pick<DatabaseMember, "whenOpen" | "tryBatch">;
  readonly clock: Clock;
  readonly requestTimeoutMs: number;
}

export class PlainSqlRunner implements PlainSql {
  private readonly parsed = new StatementCache(parse);

  constructor(private readonly parts: Parts) {}

  plan(given: SqlBatch["statements"], options: Omit<SqlBatch, "kind" | "statements"> = {}): Plan {
    let writes = false;
    const budget = new HeapBudget();
    const unchecked = { statements: given, ...options };
    const isOfExport = isExport(unchecked);
    const statements = given.map(([text, values], at): SqlBatch["statements"][number] => {
      try {
        if (isOfExport && isNeedlessInExport(text)) return ["", [], "skip"];
        if (isOfExport && turnsKeysOff(text)) return ["", [], "requireNoCascade"];
        // In the caches of statements, a slice of a script would keep the whole script in memory.
        const parsed = this.parsed.get(options.isScript === true ? copyText(text) : text);
        writes ||= parsed.writes;
        if (parsed.writes) budget.addValues(values);
        const directive = isOfExport && setsSequence(text) ? "setSequence" : parsed.directive;
        if (directive === undefined) return [parsed.text, valuesFor(parsed, values)];
        if (values.length > 0) throw new Error("the statement takes no parameters; bind no values to it");
        return [parsed.text, [], directive];
      } catch (error) {
        throw new TransactionRefusedError(reasonOf(inBatch(error, at, unchecked)));
      }
    });
    return { batch: { kind: "batch", statements, ...options }, writes };
  }

  run({ batch, writes }: Plan, options: DispatchOptions & UserOptions): Promise<StatementResult[]> {
    const { store } = this.parts;
    if (writes)
      return store
        .dispatch(batch, options)
        .then((applied) => (applied as { readonly value: StatementResult[] }).value, asTransactionRefused);
    const { user: _user, key: _key, ...ofRead } = options;
    return store.read(() => this.read(batch), ofRead);
  }

  async dryRun({ batch }: Plan, options: CallOptions): Promise<StatementResult[]> {
    const { store, member, clock, requestTimeoutMs } = this.parts;
    const limits = limitsOf("read", options, requestTimeoutMs, clock);
    await member.whenOpen({ type: "plain", command: batch }, limits);
    const timeoutMs = Math.max(1, limits.deadline - clock.now());
    const { entry, error } = await store.read(() => member.tryBatch(batch), { ...options, timeoutMs });
    if (!entry.outcome.ok) throw new TransactionRefusedError(entry.outcome.message, { cause: error });
    return valueCodec.decode(entry.outcome.result as Uint8Array) as StatementResult[];
  }

  private read(batch: SqlBatch): StatementResult[] {
    try {
      return runStatements(batch, { execute: this.parts.machine.access.read, lastRowid: 0 });
    } catch (cause) {
      throw isOfStatement(cause) ? new TransactionRefusedError(reasonOf(cause), { cause }) : cause;
    }
  }
}
