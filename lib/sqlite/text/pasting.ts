/** Characters from a chat, a word processor or another system, which SQLite reads otherwise than a person does. */
import { lineCommentsOf, tokensOf } from "./syntax.js";

/** An unquoted word with an invisible character, or a typographic quote or dash. SQLite takes most for a part of a name. */
export const PASTED = /^[^'"`[]*?([\p{White_Space}\p{Cc}\u00ad\u200b\u200e\u200f\u2060\ufeff‘’‚“”„«»–—])/u;

/** Says what SQLite would misread in a script, and what to do; null if nothing. */
export function pastingIn(script: string): string | null {
  const lineAt = (at: number): string => `line ${script.slice(0, at).split(/\r*\n|\r/).length}`;
  for (const { 0: comment, index } of lineCommentsOf(script))
    if (/\r[ \t]*(?!--)\S/.test(comment))
      return `the comment in ${lineAt(index)} hides the SQL after it, because a carriage return alone ends no comment; save the file with LF or CRLF`;
  for (const { word, at } of tokensOf(script)) {
    const code = PASTED.exec(word)?.[1]?.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0");
    if (code !== undefined)
      return `${lineAt(at)} has a typographic or invisible character (U+${code}), which SQLite misreads; type a plain space, quote or hyphen`;
  }
  return null;
}
