/** Formats durations and numbers for the dashboard and the `rxraft` command. */

export function duration(ms: number): string {
  const short = (value: number): number => Number(value.toFixed(value < 10 ? 1 : 0));
  if (ms < 500) return `${short(ms)} ms`;
  if (ms < 120_000) return `${short(ms / 1000)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${short(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`;
}

const NUMBERS = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

export function count(value: number, singular?: string, plural = `${singular ?? ""}s`): string {
  return NUMBERS.format(value) + (singular === undefined ? "" : ` ${value === 1 ? singular : plural}`);
}

export function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
