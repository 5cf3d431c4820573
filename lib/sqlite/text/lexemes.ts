/** The tokens of a statement, with their values. A string or name with doubled quotes is one lexeme. */
import { fieldsOf } from "../../base/fields.js";
import { type Token, tokensOf } from "./syntax.js";

export interface Lexeme extends Token {
  /** Of a string, or of a parameter. */
  value?: unknown;
}

/** Replaces a part of a statement. */
export interface Edit extends Pick<Lexeme, "at" | "end"> {
  readonly text: string;
}

/** A lexeme takes about 100 bytes, so a longer statement could fill the heap. */
const MAX_LEXEMES = 200_000;

/** Returns none for a statement that has too many. @param values as the driver takes them. */
export function lexemesOf(text: string, values: readonly unknown[] = []): Lexeme[] {
  const tokens: Token[] = [];
  for (const token of tokensOf(text)) {
    const last = tokens.at(-1);
    const isQuoted = token.kind === "string" || token.kind === "quoted";
    const doublesQuote = isQuoted && last?.kind === token.kind && text[token.at - 1] === text[token.at];
    if (doublesQuote) tokens[tokens.length - 1] = { ...last, end: token.end };
    else if (tokens.push(token) > MAX_LEXEMES) return [];
  }
  const lexemes = tokens.map(({ kind, at, end }): Lexeme => {
    const source = text.slice(at, end);
    const value = kind === "string" ? source.slice(1, -1).replaceAll("''", "'") : undefined;
    return { kind, word: source.toUpperCase(), at, end, value };
  });
  if (values.length > 0) bind(text, lexemes, values);
  return lexemes;
}

/** @param edits in the order of the text. */
export function edited(text: string, edits: readonly Edit[]): string {
  const pieces = edits.map((edit, at) => text.slice(edits[at - 1]?.end ?? 0, edit.at) + edit.text);
  return pieces.join("") + text.slice(edits.at(-1)?.end ?? 0);
}

/** True for the object that has the values of the named parameters. */
export function isNamedValues(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !ArrayBuffer.isView(value);
}

/** SQLite numbers the parameters. The driver gives the values without a name to the numbers that have none. */
function bind(text: string, lexemes: readonly Lexeme[], values: readonly unknown[]): void {
  const [named, unnamed] = [fieldsOf(values.find(isNamedValues)), values.filter((value) => !isNamedValues(value))];
  const numbersByName = new Map<string, number>();
  const numbers = new Map<Lexeme, number>();
  const bound = new Map<number, unknown>();
  let highest = 0;
  for (const lexeme of lexemes.filter(({ kind }) => kind === "parameter")) {
    const name = text.slice(lexeme.at, lexeme.end);
    const number = /^\?\d/.test(name) ? Number(name.slice(1)) : (numbersByName.get(name) ?? highest + 1);
    highest = Math.max(highest, number);
    numbers.set(lexeme, number);
    if (name === "?" || bound.has(number)) continue;
    numbersByName.set(name, number);
    bound.set(number, named[name.slice(1)]);
  }
  for (let [number, used] = [1, 0]; used < unnamed.length; number += 1)
    if (!bound.has(number)) bound.set(number, unnamed[used++]);
  for (const [lexeme, number] of numbers) lexeme.value = bound.get(number);
}
