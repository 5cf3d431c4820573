/** The parts from which texts are made: those of events, of the dashboard and of the `rxraft` command. */
import { printable } from "../base/printable.js";
import type { Severity } from "./text.js";

/** The severity and the sentence of one kind of event. */
export type Kind<E> = readonly [
  severity: Severity | ((event: E) => Severity),
  sentence: (event: E, node: string) => string,
];

export function warnIf(isWrong: boolean): Severity {
  return isWrong ? "warn" : "info";
}

/** "12,345", or "1 entry" and "2.5 entries". */
export function count(value: number, singular?: string, plural = `${singular ?? ""}s`): string {
  const digits = (Math.round(value * 10) / 10).toLocaleString("en");
  return singular === undefined ? digits : `${digits} ${value === 1 ? singular : plural}`;
}

/** "a", "a and b", or "a, b and c". */
export function list(names: Iterable<string>): string {
  return new Intl.ListFormat("en-GB").format(names);
}

export function duration(ms: number): string {
  const short = (value: number): number => Number(value.toFixed(value < 10 ? 1 : 0));
  if (ms < 500) return `${short(ms)} ms`;
  if (ms < 120_000) return `${short(ms / 1000)} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${short(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`;
}

export function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** A time in ms since 1970, for a message. A client may have chosen one that no date can hold. */
export function timeText(time: number): string {
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? `${time} ms since 1970` : date.toISOString();
}

/** Names a claimant for people. A client chooses its `owner` freely, so the user that the member has checked comes first. */
export function claimantText(owner: string, user?: string | null): string {
  return printable(user ? `user ${user} (${JSON.stringify(owner)})` : owner);
}

export function describeBytes(bytes: number): string {
  if (bytes > 0 && bytes < 100 * 2 ** 10) return `${(bytes / 2 ** 10).toFixed(1)} KiB`;
  return bytes < 2 ** 30 ? `${(bytes / 2 ** 20).toFixed(1)} MiB` : `${(bytes / 2 ** 30).toFixed(1)} GiB`;
}
