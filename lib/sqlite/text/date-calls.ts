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
/** These functions give one of their arguments unchanged. */
const CHOOSING = /^(coalesce|ifnull|iif|if)$/;
/** An expression between two of these words is a whole value, and no operand. */
const BEFORE_VALUE = /^([(,]|THEN|ELSE)$/;
const AFTER_VALUE = /^([,)]|WHEN|ELSE|END)$/;
const BEFORE_COLUMN = /^(SELECT|DISTINCT|ALL)$/;
/** With one argument, `strftime` always reads the clock. The subquery makes SQLite ask only once. */
const PRESENT = "(SELECT strftime('%Y-%m-%dT%H:%M:%fZ'))";

/** A parenthesis, or a CASE, that has not ended yet. */
interface Group {
  /** The word before the parenthesis, or "case". */
  readonly called: string;
  /** True if it gives one of its values unchanged, and is no operand of what comes before it. */
  readonly isPassing: boolean;
  /** The argument that is being read. */
  position: number;
  readonly words: TimeWord[];
}

/** Finds only the words that can reach a date function unchanged. One that is compared or computed with is plain text. */
export function timeWordsIn(text: string, values: readonly unknown[] = []): TimeWord[] {
  if (!/'(now|subsec|subsecond|localtime|utc)'/i.test(text) && !values.some(hasClockWord)) return [];
  const lexemes = lexemesOf(text, values);
  const wordAt = (index: number): string => lexemes[index]?.word ?? "";
  const found: TimeWord[] = [];
  const open: Group[] = [];
  for (const [index, { word, value, at, end }] of lexemes.entries()) {
    const [previous, next, inner] = [wordAt(index - 1), wordAt(index + 1), open.at(-1)];
    if (word === "(" || word === "CASE") open.push(groupOf(word, previous, wordAt(index - 2)));
    if (inner === undefined) continue;
    if (word === ",") inner.position += 1;
    if (word === "SELECT") inner.position = 0;
    const endsCase = word === "END" && inner.called === "case" && previous !== ".";
    if (word === ")" || endsCase) {
      open.pop();
      const outer = open.at(-1);
      if (DATE_FUNCTIONS.includes(inner.called)) found.push(...inner.words);
      else if (outer !== undefined && (endsCase || AFTER_VALUE.test(next)) && isResultOf(outer, next))
        outer.words.push(...inner.words);
    }
    const isValue = BEFORE_VALUE.test(previous) && AFTER_VALUE.test(next);
    if (typeof value !== "string" || !isValue || !isResultOf(inner, next)) continue;
    const call = open.findLast(({ isPassing }) => !isPassing);
    if (call === undefined || !DATE_FUNCTIONS.includes(call.called)) continue;
    const isZone = !isTimeArgument(call.called, call.position);
    if ((isZone ? ZONE : CLOCK).test(value))
      inner.words.push({
        word: value.toLowerCase(),
        called: call.called,
        isZone,
        isWholeArgument: call === inner,
        at,
        end,
      });
  }
  return found.sort((a, b) => a.at - b.at);
}

function groupOf(opening: string, previous: string, beforePrevious: string): Group {
  const called = opening === "CASE" ? "case" : previous.replace(/["`[\]]/g, "").toLowerCase();
  const chooses = opening === "CASE" || CHOOSING.test(called);
  const before = CHOOSING.test(called) ? beforePrevious : previous;
  const isPassing = BEFORE_VALUE.test(before) || (chooses && BEFORE_COLUMN.test(before));
  return { called, isPassing, position: 0, words: [] };
}

/** True if the value before `next` may be what its group gives, or takes as a date function. */
function isResultOf({ called, isPassing, position }: Group, next: string): boolean {
  if (called === "iif" || called === "if") return position % 2 === 1 || next === ")"; // the others are conditions
  return !isPassing || CHOOSING.test(called) || position === 0; // in a subquery, a later one sorts or groups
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
