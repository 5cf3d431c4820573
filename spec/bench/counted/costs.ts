// What is counted, and how the counts of two builds are compared. spec/bench/README.md explains the measures.

export const MEASURES = [
  "steps",
  "heap bytes",
  "statements",
  "file calls",
  "file bytes",
  "syncs",
  "space checks",
  "packets",
  "packet bytes",
  "thread messages",
  "timers",
  "virtual ms",
] as const;

export type Measure = (typeof MEASURES)[number];
export type Counts = Record<Measure, number>;
/** A count for each function, or for each statement. */
export type Breakdown = Record<string, number>;

/** The totals of a run. */
export interface Costs {
  readonly counts: Counts;
  readonly steps: Breakdown;
  readonly statements: Breakdown;
}

/** Below this total, a single event changes a count by more than 1 %. */
const LEAST_JUDGED_TOTAL = 100;

export function zeroCounts(): Counts {
  return Object.fromEntries(MEASURES.map((measure) => [measure, 0])) as Counts;
}

export function totalOf(breakdown: Breakdown): number {
  return Object.values(breakdown).reduce((total, count) => total + count, 0);
}

/** Work that the other build doesn't do at all has the ratio Infinity. */
export function ratioOf(measure: Measure, own: Counts, other: Counts): number {
  return own[measure] === other[measure] ? 1 : own[measure] / other[measure];
}

/** The measure with the highest ratio, of those that are frequent enough to judge. */
export function worstMeasure(own: Counts, other: Counts): Measure {
  return MEASURES.filter((measure) => own[measure] >= LEAST_JUDGED_TOTAL).reduce(
    (worst, measure) => (ratioOf(measure, own, other) > ratioOf(worst, own, other) ? measure : worst),
    "steps",
  );
}

/** The differences of more than 0.1 % of the other build's total, the largest first. */
export function changesOf(own: Breakdown, other: Breakdown): { readonly name: string; readonly change: number }[] {
  const least = totalOf(other) / 1000;
  return Object.keys({ ...own, ...other })
    .map((name) => ({ name, change: (own[name] ?? 0) - (other[name] ?? 0) }))
    .filter(({ change }) => Math.abs(change) > least)
    .sort((a, b) => Math.abs(b.change) - Math.abs(a.change));
}
