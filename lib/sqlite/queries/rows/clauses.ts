/** Takes a statement apart that SQLite has accepted. So nothing here checks its syntax. */
import { type Lexeme, lexemesOf } from "../../text/lexemes.js";

/** A token, or a pair of parentheses with all that is between them. */
export interface Part extends Pick<Lexeme, "kind" | "word" | "at" | "end"> {
  readonly inner?: Parts;
  readonly constant?: Constant | undefined;
}

export type Parts = readonly Part[];

/** `parameter` is a position among the values of the statement. */
export type Constant = { readonly parameter: number } | { readonly literal: unknown };

const MAX_CHARACTERS = 50_000;

/** Returns none if the statement is very long, or has parameters other than `?`. */
export function partsOf(text: string): Parts {
  if (text.length > MAX_CHARACTERS || text.includes("\0")) return [];
  const open: { readonly at: number; readonly outer: Part[] }[] = [];
  let parts: Part[] = [];
  let parameters = 0;
  for (const lexeme of lexemesOf(text)) {
    const { kind, at, end } = lexeme;
    const word = folded(text.slice(at, end));
    if (word === "#" || (kind === "parameter" && word !== "?")) return [];
    if (word === "(") {
      open.push({ at, outer: parts });
      parts = [];
    } else if (word === ")") {
      const group = open.pop();
      if (group === undefined) return [];
      group.outer.push({ kind, word: "()", at: group.at, end, inner: parts });
      parts = group.outer;
    } else if (word !== ";")
      parts.push({ kind, word, at, end, constant: word === "?" ? { parameter: parameters++ } : literalOf(lexeme) });
  }
  return parts;
}

/** SQLite ignores the case of ASCII letters, and of no others. */
export function folded(name: string): string {
  return name.replace(/[a-z]+/g, (letters) => letters.toUpperCase());
}

/** Folded, and without quotes. Null if the part can't be a name. */
export function nameOf(part: Part | undefined): string | null {
  if (part?.kind === "word") return /^(NULL|CURRENT_(DATE|TIME|TIMESTAMP))$/.test(part.word) ? null : part.word;
  if (part?.kind !== "quoted") return null;
  const quote = part.word.slice(-1);
  return part.word.slice(1, -1).replaceAll(quote + quote, quote);
}

/** Undefined unless the whole expression is one constant. */
export function constantOf(expression: Parts | undefined): Constant | undefined {
  return expression?.length === 1 ? expression[0]?.constant : undefined;
}

export function valueOf(constant: Constant, values: readonly unknown[]): unknown {
  return "literal" in constant ? constant.literal : values[constant.parameter];
}

/** Doesn't look into parentheses. */
export function hasAny(parts: Parts, words: readonly string[]): boolean {
  return parts.some(({ word }) => words.includes(word));
}

/** Also those in parentheses, in the order of the text. */
export function flattened(parts: Parts): Parts {
  return parts.flatMap((part) => [part, ...flattened(part.inner ?? [])]);
}

export function splitAt(parts: Parts, separators: readonly string[]): Parts[] {
  const pieces: Part[][] = [[]];
  for (const part of parts)
    if (separators.includes(part.word)) pieces.push([]);
    else pieces.at(-1)?.push(part);
  return pieces;
}

/** What follows the keyword, up to the next clause. All these words are reserved, so none of them can be a name. */
export function clauseOf(parts: Parts, keyword: "FROM" | "WHERE"): Parts {
  const start = parts.findIndex(({ word }, at) => word === keyword && parts[at - 1]?.word !== "DISTINCT");
  if (start < 0) return [];
  return splitAt(parts.slice(start + 1), ["WHERE", "GROUP", "HAVING", "ORDER", "LIMIT", "RETURNING"])[0] ?? [];
}

/** Terms that are all true whenever the condition is. */
export function conjunctsOf(condition: Parts): Parts[] {
  if (hasAny(condition, ["OR", "CASE", "SELECT", "VALUES"])) return [];
  const terms: Part[][] = [[]];
  let openBetweens = 0;
  for (const part of condition) {
    if (part.word === "AND" && openBetweens === 0) terms.push([]);
    else terms.at(-1)?.push(part);
    if (part.word === "BETWEEN") openBetweens += 1;
    else if (part.word === "AND" && openBetweens > 0) openBetweens -= 1;
  }
  return terms.flatMap((term) => (term.length === 1 ? conjunctsIn(term[0] as Part) : [term]));
}

function conjunctsIn({ inner }: Part): Parts[] {
  return inner === undefined ? [] : conjunctsOf(inner);
}

function literalOf({ kind, word, value }: Lexeme): Constant | undefined {
  if (kind === "string") return { literal: value };
  return /^\d{1,18}$/.test(word) ? { literal: BigInt(word) } : undefined;
}
