// The rows of the parts `orders`, `limiter` and `counted`, their budgets, and how `--only` selects among them.
import type { Workload } from "./load.js";
import type { CountedRow } from "./counted/workloads.js";
import type { Operation, Work } from "./programs/workloads.js";

export interface Row extends Workload {
  readonly operation: Operation;
  readonly place: NonNullable<Workload["place"]>;
}

export interface Budget {
  /** The words of its row. */
  readonly row: string;
  /** The rate over that of the database server. */
  readonly atLeast: number;
}

export const BUDGETS: Record<Work, readonly Budget[]> = {
  orders: [
    { row: "read,remote,64", atLeast: 1 },
    { row: "stale,follower,1", atLeast: 3 },
    { row: "write,spread,64", atLeast: 1 },
  ],
  limiter: [{ row: "stale,follower,1", atLeast: 5 }],
};

/** A stale read involves no other member, so it is not spread. */
const ROWS: readonly Row[] = (["write", "read", "stale"] as const).flatMap((operation) =>
  (["follower", "remote", "spread"] as const)
    .filter((place) => operation !== "stale" || place !== "spread")
    .flatMap((place) => [place === "spread" ? 3 : 1, 64].map((callers) => ({ operation, place, callers }))),
);

const COUNTED_ROWS: readonly CountedRow[] = [
  { operation: "propose", place: "follower", callers: 1 },
  { operation: "propose", place: "follower", callers: 64 },
  { operation: "dispatch", place: "follower", callers: 1 },
  { operation: "dispatch", place: "follower", callers: 64 },
  { operation: "propose", place: "follower", callers: 1, hasListener: true },
  { operation: "propose", place: "follower", callers: 64, hasListener: true },
  { operation: "dispatch", place: "follower", callers: 1, hasListener: true },
  { operation: "dispatch", place: "follower", callers: 64, hasListener: true },
  { operation: "limiter", place: "follower", callers: 64 },
  { operation: "order", place: "follower", callers: 1 },
  { operation: "order", place: "spread", callers: 63 },
  { operation: "read", place: "follower", callers: 1 },
];

export function wordsOf(row: Row | CountedRow): string {
  return [row.operation, row.place, row.callers, ...("hasListener" in row ? ["listener"] : [])].join();
}

export function selectRows(work: Work, selectors: readonly string[]): Row[] {
  return ROWS.filter((row) => {
    const words = wordsOf(row).split(",");
    if (BUDGETS[work].some((budget) => budget.row === wordsOf(row))) words.push("budget");
    return isSelected(words, selectors);
  });
}

export function selectCountedRows(selectors: readonly string[]): CountedRow[] {
  return COUNTED_ROWS.filter((row) => isSelected([...wordsOf(row).split(","), "budget"], selectors));
}

/** A row must have all words of one of the selectors. Without a selector, all rows are selected. */
function isSelected(words: readonly string[], selectors: readonly string[]): boolean {
  return selectors.length === 0 || selectors.some((each) => each.split(",").every((word) => words.includes(word)));
}

/** @throws {Error} if it selects no row. */
export function checkSelector(selector: string): string {
  const selected = [selectRows("orders", [selector]), selectRows("limiter", [selector]), selectCountedRows([selector])];
  if (selected.flat().length > 0) return selector;
  const all = new Set([...ROWS, ...COUNTED_ROWS].map(wordsOf));
  throw new Error(`no row has the words "${selector}"; the rows are ${[...all].join(" ")}`);
}
