import type { CountFamily, SimulationCounts } from "../../../lib/testing/simulation/transcript.js";

const FAMILIES: readonly CountFamily[] = ["faults", "operations", "calls", "checked", "events", "inputs", "messages"];

/** Adds `more` to `sum`. */
export function addCounts(sum: SimulationCounts, more: SimulationCounts): void {
  for (const family of FAMILIES) {
    for (const [name, times] of Object.entries(more[family])) sum[family][name] = (sum[family][name] ?? 0) + times;
  }
}

/** Formats the counts as a table, with one section for each field of `SimulationCounts`. */
export function countsText(counts: SimulationCounts): string {
  const width = Math.max(...FAMILIES.flatMap((family) => Object.keys(counts[family]).map(({ length }) => length)), 28);
  const sections = FAMILIES.map((family) => {
    const rows = Object.entries(counts[family]).sort(([a], [b]) => (a < b ? -1 : 1));
    return [
      family,
      ...rows.map(([name, times]) => `  ${name.padEnd(width)} ${times.toLocaleString("en").padStart(14)}`),
    ].join("\n");
  });
  return sections.join("\n\n");
}
