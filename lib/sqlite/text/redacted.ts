import { lexemesOf } from "./lexemes.js";

const MAX_READ_CHARACTERS = 20_000;
/** A long text keeps this much of each end, because an ORM lists all columns before the table and the condition. */
const END_CHARACTERS = 400;

/** A statement for a log: on one line, without comments, and with `?` for each literal. */
export function redacted(statement: string): string {
  let text = "";
  let previousEnd = 0;
  for (const { kind, word, at, end } of lexemesOf(statement.slice(0, MAX_READ_CHARACTERS))) {
    if (word === "'") break; // the rest is a string that was cut
    const isLiteral = kind === "string" || kind === "constant" || /^(\d|TRUE$|FALSE$)/.test(word);
    text += (at > previousEnd ? " " : "") + (isLiteral ? "?" : statement.slice(at, end));
    previousEnd = end;
  }
  if (statement.length > MAX_READ_CHARACTERS) text += " …";
  text = text.trim().replace(/\?(, ?\?){3,}/g, "?, …");
  return text.length > 2 * END_CHARACTERS ? `${text.slice(0, END_CHARACTERS)} … ${text.slice(-END_CHARACTERS)}` : text;
}
