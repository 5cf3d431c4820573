/** Words a transition for people. Its values are excerpts of JSON, which may be cut anywhere. */
import { count } from "../../events/words.js";
import {
  actionTextOf,
  type ChangeSummary,
  type StatementSummary,
  type TransitionSummary,
} from "../../remote/watch/inspection.js";

interface Piece {
  readonly text: string;
  readonly kind?: "value" | "muted";
}
export type Line = readonly Piece[];

/** A string, which may lack its end; a sign; or any other value. */
const JSON_TOKEN = /"(?:[^"\\]|\\.)*"?|[[\]{},:]|[^"[\]{},:]+/gs;
/** A quoted text or name, a comment, a parameter, a word, or a space. Only a parameter is captured. */
const SQL_TOKEN =
  /'[^']*'?|"[^"]*"?|`[^`]*`?|\[[^\]]*\]?|--[^\n]*\n?|\/\*.*?(?:\*\/|$)|(\?\d*|[:@$]\w+)|[\w$]+|\s+|./gsu;
/** Matches the verb and the table of a simple statement. Any other statement is shown whole. */
const WRITE = /^\s*(insert|replace|update|delete)\s+(?:or\s+\w+\s+)?(?:into\s+|from\s+)?["`]?(\w+)["`]?(?=[\s(]|$)/i;

/** A transaction reads as a call, such as `cancel(7)`. */
export function actionOf(summary: TransitionSummary): string {
  const [action = "", statements] = [actionTextOf(summary), summary.statements];
  const call = statements && /^\["([\w.-]+)",?(.*?)(\]?)$/s.exec(action);
  return call ? `${call[1]}(${readable(call[2] ?? "")}${call[3] === "" ? "" : ")"}` : readable(action);
}

/** The changed paths, or the written tables. */
export function changedBy({ changes, statements, hasMore }: TransitionSummary): string {
  if (changes === undefined && statements === undefined) return "";
  const paths = changes?.map(({ path }) => path) ?? [];
  const writes = (statements ?? [])
    .filter((statement) => statement.error === undefined && statement.changes !== 0)
    .map(({ text }) => WRITE.exec(text)?.slice(1).join(" ") ?? text.replace(/\s+/g, " "));
  return [...new Set([...paths, ...writes]), ...(hasMore ? ["…"] : [])].join(", ") || "nothing";
}

/** One line for each change and each statement. */
export function linesOf({ changes = [], statements = [], hasMore }: TransitionSummary): Line[] {
  return [...changes.map(changeLine), ...statements.map(statementLine), ...(hasMore ? [[muted("… and more")]] : [])];
}

function changeLine({ path, before, after }: ChangeSummary): Line {
  if (before === undefined) return [{ text: `${path}: added ` }, value(readable(after ?? ""))];
  if (after === undefined) return [{ text: `${path}: removed ` }, value(readable(before))];
  return [{ text: `${path}: ` }, muted(readable(before)), { text: " → " }, value(readable(after))];
}

function statementLine({ text, values, changes, error }: StatementSummary): Line {
  const rows = changes === undefined ? undefined : changes === 0 ? "no row" : count(changes, "row");
  const outcome = error === undefined ? rows : `failed: ${error}`;
  return [...withValues(text, values), ...(outcome === undefined ? [] : [muted(` (${outcome})`)])];
}

/** Puts each value in the place of its parameter. If one finds no place, all are also listed after the statement. */
function withValues(sql: string, excerpt: string): Line {
  const { positional, named } = parametersOf(excerpt);
  const unused = new Set([...positional, ...named.values()]);
  const pieces: Piece[] = [];
  let [text, last] = ["", 0];
  for (const [token, parameter] of sql.trim().matchAll(SQL_TOKEN)) {
    let piece = parameter === undefined ? undefined : (named.get(parameter) ?? named.get(parameter.slice(1)));
    if (piece === undefined && parameter?.startsWith("?")) {
      const number = Number(parameter.slice(1)) || last + 1;
      [piece, last] = [positional[number - 1], Math.max(last, number)];
    }
    if (piece === undefined) {
      text += token.trim() === "" ? " " : token;
      continue;
    }
    pieces.push({ text }, piece);
    unused.delete(piece);
    text = "";
  }
  return [...pieces, { text }, ...(unused.size === 0 ? [] : [muted(" ← "), value(readable(excerpt))])];
}

/** The excerpt is a list of plain values. It may also have an object with those of named parameters. */
function parametersOf(excerpt: string): { positional: Piece[]; named: Map<string, Piece> } {
  const [positional, named] = [[] as Piece[], new Map<string, Piece>()];
  const tokens: readonly string[] = excerpt.match(JSON_TOKEN) ?? [];
  for (const [i, token] of tokens.entries()) {
    if (/^[[\]{},:…]$/.test(token) || tokens[i + 1] === ":") continue;
    const piece = value(token.startsWith('"') ? singleQuoted(token) : token.replace("null", "NULL"));
    if (tokens[i - 1] === ":") named.set(tokens[i - 2]?.slice(1, -1) ?? "", piece);
    else positional.push(piece);
  }
  return { positional, named };
}

/** JSON with spaces. A string that has double quotes, such as JSON within JSON, gets single quotes and no escapes. */
function readable(excerpt: string): string {
  return excerpt.replace(JSON_TOKEN, (token) => {
    if (token === "," || token === ":") return `${token} `;
    return /\\"./s.test(token) ? singleQuoted(token) : token;
  });
}

/** Turns a string of JSON into one of SQL. The escapes of control characters stay. */
function singleQuoted(token: string): string {
  return token.replace(/\\(["\\])|["']/g, (quote, escaped?: string) => escaped ?? (quote === '"' ? "'" : "''"));
}

function value(text: string): Piece {
  return { text, kind: "value" };
}

function muted(text: string): Piece {
  return { text, kind: "muted" };
}
