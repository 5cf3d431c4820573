// The rows of the parts `orders` and `limiter`, their budgets, and how `--only` selects among them.
import type { Workload } from "./load.js";
import type { Operation, Work } from "./programs/workloads.js";

export interface Row extends Workload {
  readonly operation: Operation;
  readonly place: NonNullable<Workload["place"]>;
}

export interface Budget {
  /** The words of its row. */
  readonly row: string;
  /** The database server, or release 0.2.0. */
  readonly over: "server" | "release";
  readonly atLeast: number;
}

export const BUDGETS: Record<Work, readonly Budget[]> = {
  orders: [
    { row: "read,remote,64", over: "release", atLeast: 3 },
    { row: "read,remote,64", over: "server", atLeast: 1 },
    { row: "stale,follower,1", over: "server", atLeast: 3 },
    { row: "write,follower,64", over: "release", atLeast: 1.1 },
    { row: "write,spread,64", over: "server", atLeast: 1 },
  ],
  limiter: [
    { row: "read,remote,64", over: "release", atLeast: 3 },
    { row: "stale,follower,1", over: "server", atLeast: 5 },
    { row: "write,follower,64", over: "release", atLeast: 1.5 },
  ],
};

/** A stale read involves no other member, so it is not spread. */
const ROWS: readonly Row[] = (["write", "read", "stale"] as const).flatMap((operation) =>
  (["follower", "remote", "spread"] as const)
    .filter((place) => operation !== "stale" || place !== "spread")
    .flatMap((place) => [place === "spread" ? 3 : 1, 64].map((callers) => ({ operation, place, callers }))),
);

export function wordsOf({ operation, place, callers }: Row): string {
  return [operation, place, callers].join();
}

/** The rows that have all words of one of the selectors, or all rows without a selector. */
export function selectRows(work: Work, selectors: readonly string[]): Row[] {
  return ROWS.filter((row) => {
    const words = wordsOf(row).split(",");
    if (BUDGETS[work].some((budget) => budget.row === wordsOf(row))) words.push("budget");
    return selectors.length === 0 || selectors.some((each) => each.split(",").every((word) => words.includes(word)));
  });
}

/** @throws {Error} if it selects no row. */
export function checkSelector(selector: string): string {
  if (selectRows("orders", [selector]).length + selectRows("limiter", [selector]).length > 0) return selector;
  throw new Error(`no row has the words "${selector}"; the rows are ${ROWS.map(wordsOf).join(" ")}`);
}
