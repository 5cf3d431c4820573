import type { Holding } from "./lock-checks.js";

/** A time in which a fault may keep locks from passing on. Both ends are a `machineTime`. */
export interface Excuse {
  readonly from: number;
  readonly until: number;
  /** If set, only a hand-over to this process is excused. */
  readonly of?: string;
}

export interface HandOverSummary {
  readonly count: number;
  /** How many took more than `MARGIN_MS` beyond their TTL, because of a fault. */
  readonly excused: number;
  /** The longest time without a holder and without a fault, minus the TTL. Null without a hand-over. */
  readonly slowestBeyondTtlMs: number | null;
  /** Those that took more than `MARGIN_MS` beyond their TTL without a fault that explains it, in sentences. */
  readonly slow: readonly string[];
}

export const MARGIN_MS = 1000;

/**
 * A hand-over lasts from the last sighting of one holder to the first of the next, or from that one's call if it came
 * later. A fault does not excuse the whole hand-over: once it is over, the lock has a TTL and the margin to pass on.
 */
export function judgeHandOvers(
  locks: readonly { readonly name: string; readonly ttlMs: number; readonly holdings: readonly Holding[] }[],
  excuses: readonly Excuse[],
): HandOverSummary {
  const handOvers = locks.flatMap(({ name, ttlMs, holdings }) => {
    const inOrder = holdings.toSorted((one, other) => one.token - other.token);
    return inOrder.slice(1).map((next, i) => {
      const span = { from: Math.max(inOrder[i]?.until ?? 0, next.askedAt), until: next.from };
      const own = excuses.filter(({ of }) => of === undefined || next.client.startsWith(`${of}.`));
      return { name, next, allMs: span.until - span.from - ttlMs, beyondMs: longestCalm(span, own) - ttlMs };
    });
  });
  return {
    count: handOvers.length,
    excused: handOvers.filter(({ allMs, beyondMs }) => allMs > MARGIN_MS && beyondMs <= MARGIN_MS).length,
    slowestBeyondTtlMs: handOvers.reduce<number | null>(
      (most, { beyondMs }) => Math.max(most ?? -Infinity, Math.ceil(beyondMs)),
      null,
    ),
    slow: handOvers
      .filter(({ beyondMs }) => beyondMs > MARGIN_MS)
      .map(
        ({ name, next, beyondMs }) =>
          `the lock ${name} reached ${next.client} (token ${next.token}) ${Math.ceil(beyondMs)} ms beyond its TTL, and no fault explains it`,
      ),
  };
}

/** The longest part of a span that no excuse touches. */
function longestCalm(span: Excuse, excuses: readonly Excuse[]): number {
  const inside = excuses.filter(({ from, until }) => from < span.until && until > span.from);
  let [longest, calmFrom] = [0, span.from];
  for (const { from, until } of inside.toSorted((one, other) => one.from - other.from)) {
    longest = Math.max(longest, from - calmFrom);
    calmFrom = Math.max(calmFrom, until);
  }
  return Math.max(longest, span.until - calmFrom);
}
