/** A case is one promise of the manual. Its name is a path that begins with its kind: `command > put > --if-absent`. */
import { BREAKS } from "./breaks.js";

export const SEPARATOR = " > ";

/** The kinds of names that the reference lists. */
export const KINDS_OF_NAMES = [
  "export",
  "option",
  "command",
  "exit code",
  "route",
  "event",
  "metric",
  "type",
  "error",
  "warning",
  "problem",
  "series",
  "span",
] as const;
export type KindOfName = (typeof KINDS_OF_NAMES)[number];

export const KINDS = [...KINDS_OF_NAMES, "program", "folder"] as const;
export type Kind = (typeof KINDS)[number];

export function pathOf(...parts: readonly string[]): string {
  return parts.join(SEPARATOR);
}

/** The cases of this kind that are listed as breaks, sorted. */
export function breaksOf(kind: Kind): string[] {
  return Object.keys(BREAKS)
    .filter((name) => name.startsWith(kind + SEPARATOR))
    .toSorted();
}

/** Defines a test that `check` passes, or that it fails if the case is listed as a break. */
export function itHolds(name: string, check: () => Promise<void>): void {
  if (name in BREAKS) it(`${name} fails, as breaks.ts says`, () => expect(check()).rejects.toThrow());
  else it(name, check);
}
