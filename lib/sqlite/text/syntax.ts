/** The little that rxraft must know of SQL's syntax: how a statement begins, and where it ends. */

export interface Token {
  readonly kind: keyof typeof PATTERNS;
  /** In capitals. */
  readonly word: string;
  readonly at: number;
  readonly end: number;
}

/** As in SQLite's tokenizer, but a doubled quote ends one token and begins the next. Logged entries depend on that. */
const PATTERNS = {
  space: /[ \t\n\f\r\ufeff]+|--[^\n]*|\/\*.*?(?:\*\/|$)/,
  string: /'[^']*'/,
  constant: /x'[^']*'|(?:0x[\da-f_]+|(?:\d[\d_]*(?:\.[\d_]*)?|\.\d+)(?:e[+-]?\d+)?)(?![\w$\u0080-\uffff])/,
  quoted: /"[^"]*"|`[^`]*`|\[[^\]]*\]/,
  parameter: /\?\d*|[:@$][\w$\u0080-\uffff]+/,
  word: /[a-z_\u0080-\uffff][\w$\u0080-\uffff]*/,
  sign: /[\w$\u0080-\uffff]+|->>?|[<>=!]=|<>|<<|>>|\|\||./,
};
const KINDS = Object.keys(PATTERNS) as Token["kind"][];
/** Has one group for each kind. */
const TOKENS = new RegExp(KINDS.map((kind) => `(${PATTERNS[kind].source})`).join("|"), "gisy");

const OF_TRANSACTIONS = ["SELECT", "VALUES", "WITH", "INSERT", "REPLACE", "UPDATE", "DELETE"];

/** The words with which a statement may begin. Nothing else can end the batch's transaction, or change the connection. */
const BEGINNINGS = {
  query: ["SELECT", "VALUES", "WITH"],
  transaction: OF_TRANSACTIONS,
  migration: [...OF_TRANSACTIONS, "CREATE", "ALTER", "DROP"],
};

/** Schema tools put these around the rebuild of a table. A migration does what they ask for by itself. */
const ABOUT_FOREIGN_KEYS = /^PRAGMA (MAIN \. )?(FOREIGN_KEYS|DEFER_FOREIGN_KEYS|FOREIGN_KEY_CHECK)\b/;
const TRIGGER = /^CREATE (TEMP |TEMPORARY )?TRIGGER$/;

/** Call it before the statement is prepared, which already carries out some pragmas. */
export function checkBeginning(text: string, place: keyof typeof BEGINNINGS): void {
  const [word = "nothing"] = wordsOf(text);
  if (BEGINNINGS[place].includes(word)) return;
  // Replaying a logged refusal must give the stored message, which has only the first sign of `<<` or `:name`.
  const [shown = ""] = /^([\w$\u0080-\uffff]+|["'`[].*|.)/s.exec(word) ?? [];
  throw new SyntaxError(
    `a statement of a ${place} can't begin with ${shown.slice(0, 40)}; rxraft manages the transactions and settings of SQLite, so use only ${BEGINNINGS[place].join(", ")}`,
  );
}

/** The statements that a migration runs. */
export function statementsOf(migration: string): string[] {
  return splitScript(migration).filter((statement) => !ABOUT_FOREIGN_KEYS.test(beginningOf(statement)));
}

/** Leaves out empty statements. If one of the others were two, the driver would refuse it. */
export function splitScript(script: string, tokenize = tokensOf): string[] {
  const statements: string[] = [];
  let words: string[] = [];
  let [start, isTrigger] = [0, false];
  const endAt = (end: number): void => {
    if (words.length > 0) statements.push(script.slice(start, end));
    [words, start, isTrigger] = [[], end + 1, false];
  };
  for (const { word, at } of tokenize(script)) {
    // The body of a trigger has statements of its own.
    if (word === ";" && (!isTrigger || words.slice(-2).join("") === ";END")) endAt(at);
    else if (words.push(word) <= 3) isTrigger ||= TRIGGER.test(words.join(" "));
    else if (words.length > 5) words.shift(); // from here on, only the last two matter
  }
  endAt(script.length);
  return statements;
}

/** The first six words, with one space between them. */
export function beginningOf(statement: string): string {
  const words: string[] = [];
  for (const word of wordsOf(statement)) if (words.push(word) === 6) break;
  return words.join(" ");
}

export function createsIfMissing(statement: string): boolean {
  return /^CREATE ((VIRTUAL )?TABLE|(UNIQUE )?INDEX|VIEW|TRIGGER) IF NOT EXISTS\b/.test(beginningOf(statement));
}

/** True if the definition of a table has a foreign key that SQLite checks only at the commit. */
export function hasDeferredKey(definition: string): boolean {
  const words = [...wordsOf(definition)];
  return words.some(
    (word, at) =>
      word === "DEFERRABLE" && words[at - 1] !== "NOT" && words[at + 1] === "INITIALLY" && words[at + 2] === "DEFERRED",
  );
}

export function quoted(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** Is the same for texts that differ only in comments, white space, line endings and empty statements. */
export function normalized(text: string): string {
  const plain = text.replaceAll("\r\n", "\n");
  const tokens = Array.from(tokensOf(plain), ({ at, end }) => plain.slice(at, end));
  const kept = tokens.filter((token, at) => token !== ";" || (at > 0 && (tokens[at + 1] ?? ";") !== ";"));
  return kept.join(" ");
}

export function* lineCommentsOf(text: string): Generator<RegExpExecArray> {
  for (const match of text.matchAll(TOKENS)) if (match[0].startsWith("--")) yield match;
}

export function hasWord(text: string, isWanted: (word: string) => boolean): boolean {
  for (const word of wordsOf(text)) if (isWanted(word)) return true;
  return false;
}

/** The tokens of a text, in capitals. Plain SQL may have millions, so don't collect them. */
export function* wordsOf(text: string): Generator<string> {
  for (const { word } of tokensOf(text)) yield word;
}

export function* tokensOf(text: string): Generator<Token> {
  const pattern = new RegExp(TOKENS);
  let lastBracket: number | undefined;
  for (let at = 0; at < text.length;) {
    // The pattern would search the rest of the text for each bracket that is never closed.
    const isUnclosed = text[at] === "[" && at > (lastBracket ??= text.lastIndexOf("]"));
    pattern.lastIndex = at;
    const match = isUnclosed ? null : pattern.exec(text);
    const token = match?.[0] ?? "[";
    const kind = match === null ? "sign" : (KINDS[match.indexOf(token, 1) - 1] as Token["kind"]);
    if (kind !== "space") yield { kind, word: token.toUpperCase(), at, end: at + token.length };
    at += token.length;
  }
}
