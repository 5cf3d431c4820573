/** Turns what each member knows of the comparison of states into one line, for the page and for `rxraft status`. */
import { printable } from "../../base/printable.js";
import type { Comparison } from "../../core/events.js";
import { describeComparison } from "../../events/comparison-text.js";
import { capitalized, duration } from "../../events/words.js";

/**
 * The newest verdict; null if no member compares. A difference comes first, because a member that has just started
 * doesn't know of it yet.
 */
export function verdictAmong(known: readonly (Comparison | null | undefined)[]): Comparison | null {
  const differs = ({ verdict }: Comparison): number => Number(verdict === "differ");
  return known.flatMap((each) => each ?? []).sort((a, b) => differs(b) - differs(a) || b.time - a.time)[0] ?? null;
}

/** Such as "The states are equal at entry 12. Checked 3 s ago." */
export function verdictLine(comparison: Comparison, nowMs: number): string {
  const sentence = capitalized(printable(describeComparison(comparison)));
  const isChecked = comparison.verdict !== "unchecked" || Object.keys(comparison.unchecked).length > 0;
  const seconds = Math.max(1, Math.round((nowMs - comparison.time) / 1000));
  return isChecked ? `${sentence}. Checked ${duration(1000 * seconds)} ago.` : `${sentence}.`;
}
