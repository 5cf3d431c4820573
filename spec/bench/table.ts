import { median, type Figure } from "./load.js";

/** Everything that one part of the benchmark measured. */
export interface Result {
  readonly title: string;
  /** The figures by build, and then by round. */
  readonly runs: (readonly Figure[])[][];
}

/**
 * Returns a line for each figure, with the median of each build. Ratios compare the first build with the others, round
 * by round.
 */
export function tableOf(results: readonly Result[], builds: readonly string[]): string {
  const rows = results.flatMap((result) => rowsOf(result, builds));
  const widthOf = (column: number): number => Math.max(...rows.map((row) => row[column]?.length ?? 0));
  const line = (cells: readonly string[]): string =>
    cells.map((cell, column) => (column === 0 ? cell.padEnd(widthOf(0)) : cell.padStart(widthOf(column)))).join("   ");
  return rows.map((row) => line(row).trimEnd()).join("\n");
}

function rowsOf({ title, runs }: Result, builds: readonly string[]): string[][] {
  const figures = runs[0]?.[0] ?? [];
  const rows = figures.map(({ name, unit }, at) => {
    const values = runs.map((rounds) => rounds.map((round) => round[at]?.value ?? NaN));
    const [first = [], ...others] = values;
    const ratios = others.map(
      (other) => `${median(first.map((value, round) => value / (other[round] ?? NaN))).toFixed(2)} ×`,
    );
    return [`  ${name}`, ...values.map((each) => `${valueText(median(each))} ${unit}`), ...ratios];
  });
  const header =
    builds.length === 1 ? [title, ""] : [title, ...builds, ...builds.slice(1).map((build) => `this / ${build}`)];
  return [header, ...rows];
}

/** Three significant digits below 100; whole numbers above. */
function valueText(value: number): string {
  return value >= 100 ? Math.round(value).toLocaleString("en-US") : String(Number(value.toPrecision(3)));
}
