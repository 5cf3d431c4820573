import { randomUUID } from "node:crypto";
import { printable, shellWord } from "../base/printable.js";
import { decodeExactly, TEXT_ENCODINGS } from "../base/text.js";
import { count } from "../events/words.js";
import { cut } from "../ops/http/inspect/excerpt.js";
import { SQL_LIMITS, type SqlAnswer, type SqlRequest, type SqlResult, type SqlValue } from "../ops/http/sql-route.js";
import { adviceOnSlowScript, IMPORT_ADVICE } from "../sqlite/text/export-script.js";
import { type Cell, type ClientCommand, type ClientContext, print, table } from "./client-command.js";
import { jsonCall, jsonOf, LostAnswerError, refusalOf, REPLY_MARGIN_MS } from "./cluster-client.js";
import { CliError, EXIT, type Style } from "./terminal.js";
import { readBytes } from "./text-file.js";

const MAX_CELL_LENGTH = 500;
const MAX_COLUMN_WIDTH = 60;
/** A quoted text or name, a comment, or a carriage return outside these. */
const QUOTED_OR_RETURN = /'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]?|--[^\r\n]*|\/\*.*?(?:\*\/|$)|(\r\n?)/gs;

export const sqlCommand: ClientCommand = {
  name: "sql",
  arguments: "[statements]",
  summary: "Run SQL on a database, as one transaction. Without statements or --file, read them from standard input.",
  options: ["file", "write", "key", "limit"],
  details: `
The command needs the role admin, and an opsHandler with \`sql: 'read'\` or \`sql: 'write'\`.
A statement blocks its member while it runs, and Ctrl-C doesn't end it.
`,
  examples: [
    ['rxraft sql "SELECT * FROM orders WHERE id = 7"', ""],
    ['rxraft sql "DELETE FROM orders WHERE id = 7"', "how many rows would change?"],
    ["rxraft sql --write --file seed.sql", "change them"],
  ],
  run: async (context) => {
    const { flags, terminal, notes } = context;
    const limit = Math.min(flags.limit ?? SQL_LIMITS.defaultRows, SQL_LIMITS.rows);
    const sql = withLineFeeds(await inputOf(context));
    const answer = await send(context, { sql, limit, write: flags.write === true, key: flags.key ?? randomUUID() });
    print(context, answer, () => linesOf(answer, terminal.style));
    for (const note of new Set(answer.results.flatMap((result) => notesOn(result, limit, flags.json === true))))
      notes.line(note);
    return EXIT.ok;
  },
};

async function inputOf(context: ClientContext): Promise<string> {
  const [[argument], { file }] = [context.args, context.flags];
  if (argument !== undefined && file !== undefined)
    throw new CliError("give either statements or --file, not both", EXIT.usage);
  if (/^\S+\.sql$/i.test(argument ?? "")) throw new CliError("to run a file, give its name with --file", EXIT.usage);
  if (argument !== undefined && argument !== "-") return argument;
  const isFile = file !== undefined && file !== "-";
  const bytes = await (isFile ? readBytes("--file", file) : context.readInput(2 * SQL_LIMITS.bodyBytes));
  if (bytes === null) throw tooLarge();
  try {
    return decodeExactly(bytes);
  } catch {
    throw new CliError(`${isFile ? file : "the input"} is not text in ${TEXT_ENCODINGS}; save it as UTF-8`, EXIT.usage);
  }
}

/** SQLite ends a comment only at a line feed, so one before a lone carriage return could swallow a WHERE. */
function withLineFeeds(sql: string): string {
  const lines: string[] = [];
  let start = 0;
  // `replace` would hold all matches at once.
  for (const { 1: end, index } of sql.matchAll(QUOTED_OR_RETURN)) {
    if (end === undefined) continue;
    lines.push(sql.slice(start, index));
    start = index + end.length;
  }
  lines.push(sql.slice(start));
  return lines.join("\n");
}

/** Even a read is not repeated on another member once it may have begun, because it may never end. */
async function send({ cluster }: ClientContext, body: Required<Omit<SqlRequest, "timeoutMs">>): Promise<SqlAnswer> {
  const { timeoutMs } = cluster.options;
  const call = { ...jsonCall({ timeoutMs, ...body }), timeoutMs: timeoutMs + REPLY_MARGIN_MS };
  if (Buffer.byteLength(call.body ?? "") > SQL_LIMITS.bodyBytes) throw tooLarge();
  const reply = await cluster.anyNode("POST", "/sql", call).catch((error: unknown) => {
    if (!(error instanceof LostAnswerError)) throw error;
    if (body.write) throw unknownOutcome(error.reason, body);
    const advice = "nothing was changed. A slow statement blocks that member until it ends; --timeout-s waits longer";
    throw new CliError(`${printable(error.reason)}; ${advice}`);
  });
  if (reply.status === 504 && refusalOf(reply).code === "indeterminate")
    throw unknownOutcome("the member has not learned the outcome in time", body);
  if (reply.status === 404 && refusalOf(reply).code === "no_such_resource")
    throw new CliError(
      "the node runs no SQL; give its opsHandler the option `sql: 'read'` or `sql: 'write'`, and check the path in --endpoint",
    );
  if (reply.status === 413 && refusalOf(reply).code === "unreadable")
    throw new CliError(
      "the SQL is too large for the web framework or a proxy; split it, or raise their limit on bodies",
    );
  return jsonOf(reply) as SqlAnswer;
}

/** A `SELECT` can't tell the outcome, because a slow write may commit after it. */
function unknownOutcome(reason: string, { key, sql }: { readonly key: string; readonly sql: string }): CliError {
  const advice = `To apply it exactly once, repeat the command within an hour, with --key ${shellWord(key)} and a longer --timeout-s${adviceOnSlowScript(sql)}`;
  return new CliError(
    `${printable(reason)}; the write may have taken effect, or may still do so. ${advice}`,
    EXIT.indeterminate,
  );
}

function tooLarge(): CliError {
  return new CliError(
    `the SQL takes more than ${SQL_LIMITS.bodyBytes >> 20} MiB; split it (parent tables first). Or, ${IMPORT_ADVICE}`,
    EXIT.usage,
  );
}

function linesOf({ outcome, changes, results }: SqlAnswer, style: Style): string[] {
  const tables = results.map((result, at) => tableOf(result, at, style)).filter((lines) => lines.length > 0);
  const rows = count(changes, "row");
  const endings = {
    read: [],
    written: [[`Changed ${rows}, not counting triggers and cascades.`]],
    dryRun: [[`${rows} would change, not counting triggers and cascades. Nothing was written; add --write to do it.`]],
  };
  return [...tables, ...endings[outcome]].flatMap((lines, at) => (at === 0 ? lines : ["", ...lines]));
}

function tableOf({ columns, rows, hasMore }: SqlResult, at: number, style: Style): string[] {
  if (columns.length === 0) return hasMore ? [style("dim", `(the rows of statement ${at + 1} are left out)`)] : [];
  const header = columns.map((name) => cut(name, MAX_CELL_LENGTH));
  const cells = rows.map((row) => row.map(cellOf));
  const total = `(${count(rows.length, "row")}${hasMore ? ", and more" : ""})`;
  return [...table(header, cells, style, MAX_COLUMN_WIDTH), style("dim", total)];
}

function cellOf(value: SqlValue): Cell {
  return value === null ? ["dim", "NULL"] : cut(textOf(value), MAX_CELL_LENGTH);
}

function textOf(value: SqlValue): string {
  if (value === null || typeof value !== "object") return String(value);
  return "blob" in value ? `x'${value.blob}'` : value.number;
}

function notesOn({ rows, hasMore }: SqlResult, limit: number, isJson: boolean): string[] {
  const isCut = !isJson && rows.some((row) => row.some((value) => textOf(value).length > MAX_CELL_LENGTH));
  const bound =
    rows.length === limit
      ? `only the first ${count(limit, "row")} of a statement ${limit === 1 ? "is" : "are"} shown; --limit allows up to ${count(SQL_LIMITS.rows)}`
      : `rows are left out, because an answer holds about ${SQL_LIMITS.answerBytes >> 20} MiB; select fewer columns, or a substr()`;
  return [...(hasMore ? [bound] : []), ...(isCut ? ["long values are cut; --json prints them whole"] : [])];
}
