/** The parts from which the texts of events are made. */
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

export function some(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? "" : "s"}`;
}

/** "a", "a and b", or "a, b and c". */
export function list(names: Iterable<string>): string {
  return new Intl.ListFormat("en-GB").format(names);
}

export function ms(duration: number): string {
  return `${duration < 10 ? duration.toFixed(1) : Math.round(duration)} ms`;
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
