/**
 * The SQL that every supported driver understands: a part of that of SQLite 3.49, which better-sqlite3 12.0 has. It lists
 * what is old, because a list of what is new would miss each later SQLite. It may accept what no SQLite does.
 */
import { compileGrammar, NO_MATCH, oneLexeme, type Rule } from "./grammar.js";
import { type Lexeme, lexemesOf } from "./lexemes.js";
import { unquoted } from "./schema.js";
import { statementsOf } from "./syntax.js";

const RESERVED = setOf(`
  add all alter and as autoincrement between case check collate commit constraint create default deferrable delete
  distinct drop else escape except exists foreign from group having in index insert intersect into is isnull join limit
  not nothing notnull null on or order primary references returning select set table then to transaction union unique
  update using values when where`);
const JOINS = setOf("natural left right full outer inner cross");
const OPERATORS = setOf("|| -> ->> * / % + - & | << >> < > <= >= = == <> != and or escape");

/** Each with the most arguments that these take. */
const FUNCTIONS = [
  [0, setOf("cume_dist dense_rank percent_rank pi random rank row_number")],
  [
    1,
    setOf(`
      abs acos acosh asin asinh atan atanh avg ceil ceiling cos cosh count degrees exp first_value floor hex json
      json_error_position json_group_array json_quote jsonb jsonb_group_array last_value length likely ln log10 log2 lower
      ntile octet_length quote radians randomblob sign sin sinh soundex sqrt sum tan tanh total trunc typeof unicode
      unlikely upper zeroblob`),
  ],
  [
    2,
    setOf(`
      atan2 glob group_concat ifnull instr json_array_length json_each json_group_object json_patch json_pretty json_tree
      json_type json_valid jsonb_group_object jsonb_patch likelihood log ltrim mod nth_value nullif pow power
      pragma_table_info round rtrim string_agg timediff trim unhex`),
  ],
  [3, setOf("lag lead like replace substr substring")],
  [
    Infinity,
    setOf(`
      bm25 char coalesce concat concat_ws format highlight if iif json_array json_extract json_insert
      json_object json_remove json_replace json_set jsonb_array jsonb_extract jsonb_insert jsonb_object jsonb_remove
      jsonb_replace jsonb_set max min printf snippet`),
  ],
] as const;

/** A date function gives NULL for a modifier that it doesn't know. SQLite has changed what a shift by 24:00 does. */
const OLD_MODIFIER =
  /^([+-]?\d+(\.\d+)? +(second|minute|hour|day|month|year)s?|[+-]\d{4}-\d\d-\d\d|[+-]([01]\d|2[0-3]):\d\d(:\d\d)?|start of (day|month|year)|weekday [0-6]|unixepoch|julianday|auto|subsec(ond)?|ceiling|floor|localtime|utc)$/i;

const GRAMMAR: Readonly<Record<string, string | Rule>> = {
  statement: `
      CREATE < table | index | view | trigger | virtual > | ALTER TABLE path alteration
    | DROP < TABLE | INDEX | VIEW | TRIGGER > [ IF EXISTS ] path
    | ANALYZE [ path ] | REINDEX [ reindexed ] | [ with ] < write [ RETURNING result... ] | select >
    | < BEGIN | COMMIT | END | VACUUM | PRAGMA | SAVEPOINT | RELEASE | ROLLBACK > { anything }`,
  alteration: "ADD [ COLUMN ] column | DROP [ COLUMN ] name | RENAME TO name | RENAME [ COLUMN ] name TO name",
  created: "[ IF NOT EXISTS ] path",
  table: "[ TEMP | TEMPORARY ] TABLE created < AS select | ( column... { [ , ] ofTable } ) [ option... ] >",
  option: "STRICT | WITHOUT ROWID",
  column: "name type { ofColumn }",
  type: "{ name } [ ( signed... ) ]",
  ofColumn: `
      CONSTRAINT name | PRIMARY KEY [ ASC | DESC ] [ conflict ] [ AUTOINCREMENT ] | < [ NOT ] NULL | UNIQUE > [ conflict ]
    | CHECK ( expression ) | DEFAULT < ( expression ) | signed | NULL | name > | COLLATE collation | references
    | [ GENERATED ALWAYS ] AS ( expression ) [ STORED | VIRTUAL ]`,
  ofTable: `
      CONSTRAINT name | < PRIMARY KEY | UNIQUE > ( sorted... [ AUTOINCREMENT ] ) [ conflict ] | CHECK ( expression )
    | FOREIGN KEY names references`,
  references: `
    REFERENCES name [ names ] { ON < DELETE | UPDATE > action | MATCH name }
    [ [ NOT ] DEFERRABLE [ INITIALLY < DEFERRED | IMMEDIATE > ] ]`,
  action: "SET NULL | SET DEFAULT | CASCADE | RESTRICT | NO ACTION",
  conflict: "ON CONFLICT resolution",
  resolution: "ROLLBACK | ABORT | FAIL | IGNORE | REPLACE",
  index: "[ UNIQUE ] INDEX created ON name ( sorted... ) [ where ]",
  view: "VIEW created [ names ] AS select",
  trigger: `
    TRIGGER created [ BEFORE | AFTER | INSTEAD OF ] < DELETE | INSERT | UPDATE [ OF name... ] > ON path [ FOR EACH ROW ]
    [ WHEN expression ] BEGIN { < write | select > ; } END`,
  virtual: "VIRTUAL TABLE created USING < FTS3 | FTS4 | FTS5 | FTS5VOCAB | RTREE | RTREE_I32 > ( ofModule... )",
  ofModule: `
      TOKENIZE = tokenizer | < CONTENT | CONTENT_ROWID | CONTENTLESS_DELETE | PREFIX | COLUMNSIZE | DETAIL > = anything
    | [ + ] name [ UNINDEXED ]`,

  write: `
      < REPLACE | INSERT [ OR resolution ] > INTO target [ names ] < DEFAULT VALUES | select { upsert } >
    | UPDATE [ OR resolution ] target SET assignment... [ from ] [ where ] | DELETE FROM target [ where ]`,
  target: "name [ AS name ]",
  upsert: "ON CONFLICT [ ( sorted... ) [ where ] ] DO < NOTHING | UPDATE SET assignment... [ where ] >",
  assignment: "< name | names > = expression",

  select: `
    [ with ] core { < UNION [ ALL ] | INTERSECT | EXCEPT > core } [ order ]
    [ LIMIT expression [ < OFFSET | , > expression ] ]`,
  with: "WITH [ RECURSIVE ] common...",
  common: "name [ names ] AS [ [ NOT ] MATERIALIZED ] ( select )",
  core: `
      SELECT [ DISTINCT | ALL ] result... [ from ] [ where ] [ GROUP BY expression... ] [ HAVING expression ]
    | VALUES row...`,
  row: "( expression... )",
  result: "* | name . * | expression [ AS name | alias ]",
  from: "FROM source { < , | { join } JOIN > source [ ON expression | USING names ] }",
  source: "< ( select ) | function row | path > [ AS name | alias ]",
  where: "WHERE expression",
  order: "ORDER BY sorted...",
  sorted: "expression [ ASC | DESC ] [ NULLS < FIRST | LAST > ]",

  expression: `
    operand {
        COLLATE collation | ISNULL | NOTNULL | NOT NULL | [ NOT ] IN ( [ select | expression... ] )
      | < operator | IS [ NOT ] [ DISTINCT FROM ] | [ NOT ] < LIKE | GLOB | MATCH | BETWEEN > > operand
    }`,
  operand: `
    { - | + | ~ | NOT } <
        constant | NULL | [ EXISTS ] ( select ) | row | CAST ( expression AS type ) | RAISE ( resolution [ , expression ] )
      | CASE [ expression ] { WHEN expression THEN expression } [ ELSE expression ] END | date | call | path
    >`,
  date: "< DATE | TIME | DATETIME | JULIANDAY | UNIXEPOCH > ( [ time ] ) | STRFTIME ( expression [ , time ] )",
  time: "expression { , modifier }",
  call: "function ( [ * | [ DISTINCT ] expression... [ order ] ] ) [ FILTER ( where ) ] [ OVER window ]",
  window:
    "( [ PARTITION BY expression... ] [ order ] [ < ROWS | RANGE | GROUPS > < BETWEEN bound AND bound | bound > ] )",
  bound: "CURRENT ROW | < UNBOUNDED | constant > < PRECEDING | FOLLOWING >",
  signed: "[ + | - ] constant",
  path: "name { . name }",
  names: "( name... )",

  function: knownFunction,
  name: oneLexeme(isName),
  alias: oneLexeme((lexeme) => isName(lexeme) && !JOINS.has(lexeme.word)),
  reindexed: oneLexeme((lexeme) => isName(lexeme) && unquoted(lexeme.word) !== "EXPRESSIONS"),
  join: oneLexeme(({ word }) => JOINS.has(word)),
  operator: oneLexeme(({ word }) => OPERATORS.has(word)),
  constant: oneLexeme(({ kind }) => kind === "constant"),
  modifier: oneLexeme(({ value }) => typeof value === "string" && OLD_MODIFIER.test(value)),
  collation: oneLexeme(({ word }) => /^(BINARY|NOCASE|RTRIM)$/.test(unquoted(word))),
  tokenizer: oneLexeme(({ word }) =>
    /^(PORTER|UNICODE61|ASCII|TRIGRAM|REMOVE_DIACRITICS [012]| )+$/.test(unquoted(word)),
  ),
  anything: oneLexeme(() => true),
};

/** True if a migration that works with one supported SQLite is known to work with all. */
export function isPortable(migration: string): boolean {
  const statement = compileGrammar(GRAMMAR, "statement");
  return statementsOf(migration).every((text) => {
    const lexemes = lexemesOf(text);
    return statement(lexemes, 0) === lexemes.length;
  });
}

/** SQLite also takes a string for a name. */
function isName({ kind, word }: Lexeme): boolean {
  return kind === "word" ? !RESERVED.has(word) : kind === "quoted" || kind === "string";
}

/** Matches the name of a call, if the function is known with that many arguments. */
function knownFunction(lexemes: readonly Lexeme[], at: number): number {
  if (lexemes[at + 1]?.word !== "(") return NO_MATCH;
  const [most] = FUNCTIONS.find(([, names]) => names.has(unquoted(lexemes[at]?.word ?? ""))) ?? [];
  if (most === undefined) return NO_MATCH;
  let count = lexemes[at + 2]?.word === ")" ? 0 : 1;
  for (let [next, depth] = [at + 2, 1]; depth > 0 && next < lexemes.length; next += 1) {
    const { word } = lexemes[next] as Lexeme;
    depth += word === "(" ? 1 : word === ")" ? -1 : 0;
    if (depth === 1 && word === "ORDER") break;
    if (depth === 1 && word === ",") count += 1;
  }
  return count <= most ? at + 1 : NO_MATCH;
}

function setOf(words: string): ReadonlySet<string> {
  return new Set(words.trim().toUpperCase().split(/\s+/));
}
