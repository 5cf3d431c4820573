/** Finds the words with which SQL asks a date function for the clock or the time zone. */
import { edited, isNamedValues, type Lexeme, lexemesOf } from "./lexemes.js";

export const DATE_FUNCTIONS = ["date", "time", "datetime", "julianday", "unixepoch", "strftime", "timediff"];

export interface TimeWord extends Pick<Lexeme, "at" | "end"> {
  /** Such as "now" or "localtime". */
  readonly word: string;
  readonly called: string;
  readonly isZone: boolean;
  /** False if it is only one of the values that the argument may have, as in `coalesce(due, 'now')`. */
  readonly isWholeArgument: boolean;
}

const CLOCK = /^(now|subsec|subsecond)$/i;
const ZONE = /^(localtime|utc)$/i;
/** A parenthesis after one of these gives a value from inside it unchanged. */
const PASSING = /^(coalesce|ifnull|iif|if|then|else|[(,])$/;
/** With one argument, `strftime` always reads the clock. The subquery makes SQLite ask only once. */
const PRESENT = "(SELECT strftime('%Y-%m-%dT%H:%M:%fZ'))";

export function timeWordsIn(text: string, values: readonly unknown[] = []): TimeWord[] {
  if (!/'(now|subsec|subsecond|localtime|utc)'/i.test(text) && !values.some(hasClockWord)) return [];
  const lexemes = lexemesOf(text, values);
  const found: TimeWord[] = [];
  /** For each open parenthesis: the word before it, the argument that is being read, and its words so far. */
  const open: { readonly called: string; position: number; readonly words: TimeWord[] }[] = [];
  for (const [index, { word, value, at, end }] of lexemes.entries()) {
    const [previous, next, inner] = [lexemes[index - 1]?.word ?? "", lexemes[index + 1]?.word ?? "", open.at(-1)];
    const isResult = /^([,)]|WHEN|ELSE|END)$/.test(next);
    if (word === "(") open.push({ called: previous.replace(/["`[\]]/g, "").toLowerCase(), position: 0, words: [] });
    if (inner === undefined) continue;
    if (word === ",") inner.position += 1;
    if (word === ")") {
      open.pop();
      if (DATE_FUNCTIONS.includes(inner.called)) found.push(...inner.words);
      else if (isResult) open.at(-1)?.words.push(...inner.words);
    }
    if (typeof value !== "string" || !isResult || !/^([(,]|THEN|ELSE)$/.test(previous)) continue;
    const call = open.findLast(({ called }) => !PASSING.test(called));
    if (call === undefined || !DATE_FUNCTIONS.includes(call.called)) continue;
    const isZone = !isTimeArgument(call.called, call.position);
    const isWholeArgument = call === inner && /^[(,]$/.test(previous);
    if ((isZone ? ZONE : CLOCK).test(value))
      inner.words.push({ word: value.toLowerCase(), called: call.called, isZone, isWholeArgument, at, end });
  }
  return found.sort((a, b) => a.at - b.at);
}

/**
 * A function can't tell whether a statement or an index has called it, so one that the schema depends on refuses 'now'
 * everywhere. This gives the statement's own calls of such `functions` the time instead, in a way that all releases apply.
 */
export function withClockForNow(text: string, values: readonly unknown[], functions: ReadonlySet<string>): string {
  const edits = timeWordsIn(text, values).flatMap(({ word, called, isZone, isWholeArgument, at, end }) => {
    const modifier = word === "now" || called === "timediff" ? "" : ", 'subsec'";
    if (isZone || !functions.has(called) || (modifier !== "" && !isWholeArgument)) return [];
    return { at, end, text: ` coalesce(${PRESENT}, ${text.slice(at, end)})${modifier}` }; // a parameter keeps its number
  });
  return edits.length === 0 ? text : edited(text, edits);
}

export function isTimeArgument(name: string, at: number): boolean {
  return name === "timediff" || at === (name === "strftime" ? 1 : 0);
}

export function hasClockWord(value: unknown): boolean {
  return typeof value === "string"
    ? CLOCK.test(value)
    : isNamedValues(value) && Object.values(value).some(hasClockWord);
}
