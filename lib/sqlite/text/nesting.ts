import { TransactionRefusedError } from "../base/refusal.js";
import { type Token, tokensOf } from "./syntax.js";

/** SQLite's `SQLITE_MAX_PARSER_DEPTH`. Each level takes at least one place there, so SQLite refuses all that is deeper. */
const MAX_DEPTH = 2_500;

/**
 * Like `tokensOf`, for plain SQL that is not logged yet.
 * @throws {TransactionRefusedError} at the first token that is nested too deeply, without reading the rest.
 */
export function* boundedTokensOf(text: string): Generator<Token> {
  const open: string[] = [];
  let prefixes = 0;
  for (const token of tokensOf(text)) {
    const { word, at } = token;
    if (word === "(" || word === "CASE") open.push(word);
    else if (word === ")" || (word === "END" && open.at(-1) === "CASE"))
      open.pop(); // a column may be named `end`
    else if (word === ";") open.length = 0;
    prefixes = word === "NOT" || word === "-" || word === "+" || word === "~" ? prefixes + 1 : 0;
    if (open.length + prefixes > MAX_DEPTH)
      throw new TransactionRefusedError(
        `at character ${at + 1}, the SQL is nested more than ${MAX_DEPTH} levels deep, which SQLite can't parse; flatten the expression, or pass its values as a list`,
      );
    yield token;
  }
}
