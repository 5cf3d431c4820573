import { TrialTimeoutError } from "../../base/caller-limit.js";
import { type Checked, flag, rule, whole } from "../../base/check.js";
import { isText } from "../../base/shapes.js";
import { ActionRefusedError, ConfigError, EncodingError, KeyReusedError, ResultLostError } from "../../base/errors.js";
import { isName } from "../../store/coordination/fields.js";
import { adviceOnSlowScript, IMPORT_ADVICE } from "../../sqlite/text/export-script.js";
import { splitPlainScript, withoutOuterTransaction } from "../../sqlite/plain/parse.js";
import type { PlainSql, StatementResult } from "../../sqlite/base/plain-sql.js";
import { catchUp } from "./catch-up.js";
import { type Exchange, HttpProblem, paramsOf } from "./exchange.js";
import type { OpsService, Routes } from "./handler.js";
import { cut } from "./inspect/excerpt.js";
import { checkedBody, parseBody, TIME_LIMIT } from "./json-body.js";

export const SQL_LIMITS = Object.freeze({
  bodyBytes: 4 << 20,
  statements: 10_000,
  defaultRows: 100,
  rows: 10_000,
  /** Of all rows in one answer, by their estimated size. */
  answerBytes: 4 << 20,
  keyLength: 100,
  messageLength: 1_000,
});

/** The answer of `POST /sql`. */
export interface SqlAnswer {
  readonly node: string;
  /** A `dryRun` has statements that write, and was rolled back. */
  readonly outcome: "read" | "dryRun" | "written";
  /** Of all statements. */
  readonly changes: number;
  readonly results: readonly SqlResult[];
}

export interface SqlResult {
  readonly changes: number;
  readonly columns: readonly string[];
  readonly rows: readonly (readonly SqlValue[])[];
  /** True if a bound has left rows out. */
  readonly hasMore: boolean;
}

/** An object stands for what JSON can't hold: bytes in hex, an unsafe integer, or an infinity. */
export type SqlValue = null | string | number | { readonly blob: string } | { readonly number: string };

/** The body of `POST /sql`. */
export interface SqlRequest {
  readonly sql?: string;
  readonly write?: boolean;
  readonly limit?: number;
  /** The idempotency key of a write. */
  readonly key?: string;
  readonly timeoutMs?: number;
}

const FIELDS = {
  sql: rule("a string", isText, ""),
  write: flag(false),
  key: rule<string | undefined>(
    `1 to ${SQL_LIMITS.keyLength} characters`,
    (value) => isName(value, SQL_LIMITS.keyLength),
    undefined,
  ),
  timeoutMs: TIME_LIMIT,
  limit: whole({ min: 1, max: SQL_LIMITS.rows }, SQL_LIMITS.defaultRows),
};

interface Target {
  readonly plainSql: PlainSql;
  readonly mayWrite: boolean;
}

/** The route of the option `sql`. Like every POST, it needs the role `admin`. */
export function sqlRoutes(target: Target): Routes {
  return {
    "/sql": {
      help: 'POST {"sql":"SELECT …","limit":100,"write":false}: runs statements as one transaction, and rolls it back unless write is true',
      POST: (exchange, service) =>
        service.admission.admit(exchange.declaredLength(SQL_LIMITS.bodyBytes), async (growTo) => {
          paramsOf(exchange.query, []);
          const body = await exchange.readBody(SQL_LIMITS.bodyBytes, service.limits.bodyTimeoutMs, growTo);
          const request = checkedBody(parseBody(body), FIELDS);
          const answer = await answerTo(request, target, exchange, service).catch((error: unknown) =>
            asProblem(error, request.sql),
          );
          exchange.set("Cache-Control", "no-store");
          exchange.json(answer);
        }),
    },
  };
}

/** @throws {HttpProblem} 400 or 413 */
function statementsIn(sql: string): readonly string[] {
  const statements = withoutOuterTransaction(splitPlainScript(sql));
  if (statements.length === 0) throw new HttpProblem(400, "bad_request", "the SQL has no statement");
  if (statements.length <= SQL_LIMITS.statements) return statements;
  const message = `the SQL has more than ${SQL_LIMITS.statements} statements; split it (parent tables first), or insert several rows with each. Or, ${IMPORT_ADVICE}`;
  throw new HttpProblem(413, "too_large", message);
}

async function answerTo(
  { sql, write, limit, key, timeoutMs }: Checked<typeof FIELDS>,
  { plainSql, mayWrite }: Target,
  { gone: signal }: Exchange,
  { node, limits }: OpsService,
): Promise<SqlAnswer> {
  const bounds = { rows: limit, bytes: SQL_LIMITS.answerBytes };
  const plan = plainSql.plan(
    statementsIn(sql).map((text) => [text, []]),
    { bounds, isScript: true },
  );
  if (plan.writes && !mayWrite)
    throw new HttpProblem(
      403,
      "forbidden",
      "this member only reads; to change rows, give its opsHandler the option `sql: 'write'`",
    );
  // Only this wait may send the caller on to another member. A slow statement would block each of them in turn.
  const options = { timeoutMs: timeoutMs ?? limits.callTimeoutMs, signal };
  const catchUpMs = Math.ceil(Math.min(options.timeoutMs, limits.callTimeoutMs) / 2);
  await catchUp(node, "nothing was run", { timeoutMs: catchUpMs, signal });
  const outcome = !plan.writes ? "read" : write ? "written" : "dryRun";
  // The member's own calls have their keys in the same table.
  const ofRun = { key: key === undefined ? key : `rxraft sql/${key}`, ...options };
  const results = await (outcome === "dryRun" ? plainSql.dryRun(plan, options) : plainSql.run(plan, ofRun));
  const changes = results.reduce((sum, [each]) => sum + each, 0);
  return { node: node.id, outcome, changes, results: results.map(resultOf) };
}

function resultOf([changes, , columns = [], rows = [], hasMore = false]: StatementResult): SqlResult {
  return { changes, columns, rows: rows.map((row) => row.map(valueOf)), hasMore };
}

function valueOf(value: unknown): SqlValue {
  if (ArrayBuffer.isView(value)) return { blob: Buffer.from(value as Uint8Array).toString("hex") };
  const isBeyondJson = typeof value === "bigint" || (typeof value === "number" && !Number.isFinite(value));
  return isBeyondJson ? { number: String(value) } : (value as SqlValue);
}

function asProblem(error: unknown, sql: string): never {
  if (error instanceof ActionRefusedError || error instanceof EncodingError)
    throw new HttpProblem(409, "sql_failed", `${cut(error.message, SQL_LIMITS.messageLength)}; nothing was changed`);
  // The usual answer to a timeout asks for a retry, which would block the next member.
  if (error instanceof TrialTimeoutError)
    throw new HttpProblem(
      409,
      "sql_failed",
      `the statements ran for ${error.trialMs} ms, longer than their time limit, so they were rolled back; nothing was changed. Allow more than twice that time with --timeout-s (timeoutMs in a request), or split them (parent tables first)${adviceOnSlowScript(sql)}`,
    );
  if (error instanceof KeyReusedError)
    throw new HttpProblem(
      409,
      "key_reused",
      "the key was used with other statements or another limit; nothing was changed",
    );
  if (error instanceof ResultLostError)
    throw new HttpProblem(
      409,
      "already_written",
      "the statements with this key have taken effect, so don't repeat them; their result was too large to keep",
    );
  // This member's migrations don't fit the database. Another one can correct the rows that have made them fail.
  throw error instanceof ConfigError ? new HttpProblem(503, "unavailable", error.message) : error;
}
