/** What a run counts. A check proves little unless its situation occurs, so the tests and the tool require all of these. */
export const SITUATIONS = [
  "kill",
  "power cut",
  "wiped disk",
  "partition",
  "muted member",
  "lossy network",
  "older release started",
  "member added",
  "member removed",
  "voter demoted",
  "learner promoted",
  "change of members retried",
  "database copied",
  "log truncated",
  "stale entry",
  "right forecast",
  "wrong forecast",
  "result of a transaction",
  "refusal by a transaction",
  "repeated idempotency key",
  "timer fired",
  "unanswered call",
  "read",
  "query",
  "stale query",
  "followed answer",
  "own write in a followed answer",
  "read in plain SQL",
  "write in plain SQL",
  "refusal of plain SQL",
  "write with deferred keys",
  "refusal by a deferred key",
  "write under a lock",
  "lock ended under a write",
  "lock expired",
  "start in a pipe",
  "dispatch in a pipe",
  "timer in a pipe",
  "migration in a pipe",
  "repeat in a pipe",
  "overflow in a pipe",
] as const;

export type Situation = (typeof SITUATIONS)[number];

export type SituationCounts = Record<Situation, number>;

export function sumOf(runs: readonly SituationCounts[]): SituationCounts {
  const sums = SITUATIONS.map((name) => [name, runs.reduce((sum, counts) => sum + counts[name], 0)]);
  return Object.fromEntries(sums) as SituationCounts;
}

export function missingIn(counts: SituationCounts): Situation[] {
  return SITUATIONS.filter((name) => counts[name] === 0);
}
