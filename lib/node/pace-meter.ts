interface Reading {
  readonly at: number;
  readonly count: number;
}

/** With fewer readings, the pace is unknown. */
const MIN_READINGS = 6;
const MAX_READINGS = 80;
const STALL_MS = 1_000;

/** Measures how fast a counter grows. In doubt, it errs on the fast side. */
export class PaceMeter {
  /** The time in which the counter grows by one; 0 while that is unknown. */
  msPerItem = 0;
  private readings: Reading[] = [];

  /** How long the next items have been under way. A stall doesn't count, because it brings them no closer to their end. */
  underWayMs(now: number): number {
    return Math.min(now - (this.readings.at(-1)?.at ?? now), STALL_MS);
  }

  note(at: number, count: number): void {
    const { readings } = this;
    if (count <= (readings.at(-1)?.count ?? -Infinity)) return;
    if (readings.push({ at, count }) > MAX_READINGS) readings.shift();
    if (readings.length < MIN_READINGS) return;
    // A cold process gets faster, which the newer half shows first.
    this.msPerItem = Math.min(msPerItemIn(readings), msPerItemIn(readings.slice(readings.length >> 1)));
  }

  reset(): void {
    this.msPerItem = 0;
    if (this.readings.length > 0) this.readings = [];
  }
}

/** Leaves out the longest interval if it may hold an election, or a stall of the process. */
function msPerItemIn(readings: readonly Reading[]): number {
  const intervals = readings.slice(1).map(({ at, count }, position) => {
    const before = readings[position] as Reading;
    return { ms: at - before.at, items: count - before.count };
  });
  const all = intervals.reduce((a, b) => ({ ms: a.ms + b.ms, items: a.items + b.items }));
  const longest = intervals.reduce((a, b) => (b.ms > a.ms ? b : a));
  if (longest.ms < STALL_MS) return all.ms / all.items;
  return Math.min(all.ms / all.items, (all.ms - longest.ms) / (all.items - longest.items));
}
