/** Checks a statement of plain SQL by its text. SQLite can't be asked yet, because this member's schema may be behind. */
import { SchemaChangeError } from "../text/export-script.js";
import type { Directive } from "../base/plain-sql.js";
import { boundedTokensOf } from "../text/nesting.js";
import { PASTED } from "../text/pasting.js";
import { unquoted } from "../text/schema.js";
import { beginningOf, createsIfMissing, splitScript, type Token, tokensOf, wordsOf } from "../text/syntax.js";

export interface Parsed {
  /** What SQLite gets. */
  readonly text: string;
  /** Only chooses the path. On that of reads, SQLite's own verdict keeps every write out. */
  readonly writes: boolean;
  /** The driver takes `?2` and `$2` for a parameter with the name "2". These are such names, by their numbers. */
  readonly numbered: ReadonlyMap<number, string>;
  readonly directive?: Directive;
}

interface Findings {
  /** The first word that matches `PASTED`. */
  pasted?: string;
  hasQuestionMark?: boolean;
  hasDollarNumber?: boolean;
  hasNamedParameter?: boolean;
  hasHiddenWrite?: boolean;
  readonly numbered: Map<number, string>;
}

/** SQLite refuses a parameter with a higher number. */
const MAX_PARAMETER = 32_766;
/** A name has a further token for each quote in it. */
const MAX_PRAGMA_TOKENS = 1_000;

const READS = ["SELECT", "VALUES", "EXPLAIN"];
const WRITES = ["INSERT", "REPLACE", "UPDATE", "DELETE"];
const OF_TRANSACTIONS = ["BEGIN", "COMMIT", "END", "ROLLBACK", "SAVEPOINT", "RELEASE"];
const OF_THE_SCHEMA = ["CREATE", "ALTER", "DROP", "ANALYZE", "REINDEX"];

/** These take the name of a table or an index. */
const REPORTS = /^(TABLE_(X?INFO|LIST)|INDEX_(X?INFO|LIST)|FOREIGN_KEY_(LIST|CHECK)|(INTEGRITY|QUICK)_CHECK)$/;
/** With an argument, these would change something. */
const VALUES = /^(USER_VERSION|APPLICATION_ID|FOREIGN_KEYS|JOURNAL_MODE|PAGE_COUNT|PAGE_SIZE|FREELIST_COUNT)$/;

const KEYS_PRAGMA = /^PRAGMA (?:MAIN \. )?(DEFER_)?FOREIGN_KEYS (?:= (\S+)|\( (\S+) \))$/;

/** Takes a single statement. @throws unless it reads or changes rows of this database, or has a `Directive`. */
export function parse(text: string): Parsed {
  if (/\0|\p{Surrogate}/u.test(text))
    throw new Error("the statement has a zero or half a surrogate pair, which SQLite would not get as it is");
  const { pasted, hasQuestionMark, hasDollarNumber, hasNamedParameter, hasHiddenWrite, numbered } = scan(text);
  if (pasted !== undefined)
    throw new Error(
      `the statement has a typographic or invisible character, in ${pasted.slice(0, 40)}; type a plain one`,
    );
  const verb = verbOf(text);
  const directive = directiveOf(verb, text);
  if (directive !== undefined) return { text, writes: false, numbered, directive };
  if (OF_THE_SCHEMA.includes(verb)) throw new SchemaChangeError(verb);
  if (verb !== "PRAGMA" && !READS.includes(verb) && !WRITES.includes(verb)) throw new Error(refusalOf(verb));
  // SQLite counts $2 by its position, so it could be the same parameter as ?1.
  if (hasQuestionMark && hasDollarNumber)
    throw new Error("the statement has parameters with both ? and $; use one kind");
  if (hasNamedParameter) throw new Error("a parameter can't have a name; write ? or ?1");
  if (hasHiddenWrite) throw new Error("`optimize` would change only this member's file; add a migration instead");
  return {
    text: verb === "PRAGMA" ? selectFor(text) : text,
    writes: WRITES.includes(verb),
    numbered,
  };
}

/** Returns the values as the driver takes them. */
export function valuesFor({ numbered }: Parsed, values: readonly unknown[]): readonly unknown[] {
  if (numbered.size === 0) return values;
  const named = [...numbered].flatMap(([number, name]) =>
    number <= values.length ? [[name, values[number - 1]]] : [],
  );
  return [...values.filter((_, at) => !numbered.has(at + 1)), Object.fromEntries(named)];
}

/** @throws {TransactionRefusedError} if a statement is nested too deeply. */
export function splitPlainScript(script: string): string[] {
  return splitScript(script, boundedTokensOf);
}

/** A script is one transaction anyway, so `BEGIN` and `COMMIT` around all but its pragmas mean nothing. */
export function withoutOuterTransaction(statements: readonly string[]): readonly string[] {
  const isNoPragma = (text: string): boolean => wordsOf(text).next().value !== "PRAGMA";
  const [first, last] = [statements.findIndex(isNoPragma), statements.findLastIndex(isNoPragma)];
  const begins = /^BEGIN( DEFERRED| IMMEDIATE| EXCLUSIVE)?( TRANSACTION)?$/.test(beginningOf(statements[first] ?? ""));
  const commits = /^(COMMIT|END)( TRANSACTION)?$/.test(beginningOf(statements[last] ?? ""));
  return begins && commits ? statements.filter((_, at) => at !== first && at !== last) : statements;
}

function scan(text: string): Findings {
  const found: Findings = { numbered: new Map() };
  let [beforeLast, last] = ["", ""];
  for (const { word } of boundedTokensOf(text)) {
    if (PASTED.test(word)) found.pasted ??= word;
    const isDollarNumber = /^\$[1-9]\d*$/.test(word);
    found.hasQuestionMark ||= word.startsWith("?");
    found.hasDollarNumber ||= isDollarNumber;
    found.hasNamedParameter ||= !isDollarNumber && /^[:@$]/.test(word);
    found.hasHiddenWrite ||= isHiddenWrite(beforeLast, last, word);
    const name = word.slice(1);
    const number = isDollarNumber || /^\?\d/.test(word) ? Number(name) : Infinity;
    // Of ?1 and ?01, the first gives the name.
    if (number <= MAX_PARAMETER && !found.numbered.has(number)) found.numbered.set(number, name);
    [beforeLast, last] = [last, word];
  }
  found.hasHiddenWrite ||= isHiddenWrite(beforeLast, last, "");
  return found;
}

/** The first word, or the one after the tables of a `WITH`. */
function verbOf(text: string): string {
  const [first = ""] = wordsOf(text);
  if (first !== "WITH") return first;
  let [depth, last] = [0, ""];
  for (const word of wordsOf(text)) {
    if (depth === 0 && last === ")" && word !== "," && word !== "AS") return WRITES.includes(word) ? word : "SELECT";
    depth += word === "(" ? 1 : word === ")" ? -1 : 0;
    last = word;
  }
  return "SELECT"; // SQLite names the error in the syntax
}

function directiveOf(verb: string, text: string): Directive | undefined {
  if (verb === "CREATE" && createsIfMissing(text)) return "requireExisting";
  if (verb !== "PRAGMA") return undefined;
  const words = tokensOfPragma(text).map(({ word }) => unquoted(word));
  const [, defer, assigned, value = assigned ?? ""] = KEYS_PRAGMA.exec(words.join(" ")) ?? [];
  if (/^(1|ON|TRUE|YES)$/.test(value)) return defer === undefined ? "skip" : "beginDeferral";
  if (!/^(0|OFF|FALSE|NO)$/.test(value)) return undefined;
  if (defer !== undefined) return "endDeferral";
  throw new Error(
    "rxraft manages the settings of SQLite, and foreign keys stay on, with their cascades; to check them at the end of the call, use PRAGMA defer_foreign_keys = ON",
  );
}

function refusalOf(verb: string): string {
  if (verb === "") return "the statement is empty";
  if (verb === ".")
    return "only the sqlite3 shell has commands with a dot; for the tables, use SELECT sql FROM sqlite_schema";
  if (OF_TRANSACTIONS.includes(verb))
    return `${verb} is not allowed, because no transaction stays open between calls; one batch or script is atomic without it; for more than that, declare a transaction in openDatabase`;
  return `a statement can't begin with ${verb.slice(0, 40)}; use ${[...READS, "WITH", ...WRITES].join(", ")}`;
}

/** SQLite takes a `SELECT` for a read even if it runs `PRAGMA optimize`, or merges an index of FTS3. */
function isHiddenWrite(before: string, word: string, after: string): boolean {
  if (!word.includes("OPTIMIZE")) return false;
  const name = unquoted(word);
  return name === "PRAGMA_OPTIMIZE" || (name === "OPTIMIZE" && after === "(" && before !== "INTO");
}

function tokensOfPragma(pragma: string): Token[] {
  const tokens: Token[] = [];
  for (const token of tokensOf(pragma))
    if (token.word !== ";" && tokens.push(token) > MAX_PRAGMA_TOKENS)
      throw new Error("the pragma is too long; give it at most one name");
  return tokens;
}

/** Merely preparing a pragma may change a setting, so SQLite gets the table of the same name instead. */
function selectFor(pragma: string): string {
  const tokens = tokensOfPragma(pragma);
  const isOfMain = unquoted(tokens[1]?.word ?? "") === "MAIN" && tokens[2]?.word === ".";
  const [name, opening, ...rest] = tokens.slice(isOfMain ? 3 : 1);
  const { word = "" } = name ?? {};
  const select = `SELECT * FROM pragma_${word.toLowerCase()}`;
  if (opening === undefined && (REPORTS.test(word) || VALUES.test(word))) return select;
  const [first, closing] = [rest[0], rest.at(-1)];
  if (REPORTS.test(word) && opening?.word === "(" && closing?.word === ")") {
    const argument = pragma.slice(first?.at, closing.at).trim();
    const [quote] = /^["'`]/.exec(argument) ?? [];
    const plain = quote === undefined ? unquoted(argument) : argument.slice(1, -1).replaceAll(quote + quote, quote);
    return `${select}('${plain.replaceAll("'", "''")}')`;
  }
  throw new Error(
    "rxraft manages the settings of SQLite, so only a pragma that describes the database is allowed, such as PRAGMA table_info(name)",
  );
}
