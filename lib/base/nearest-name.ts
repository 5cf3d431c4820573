import { distance } from "fastest-levenshtein";
import { unknownOptions } from "./check.js";
import type { ConfigProblem } from "./errors.js";

/** Returns the known name that the user most likely meant by `name`; null if none is similar. */
export function nearestName(name: string, knownNames: readonly string[]): string | null {
  const given = name.slice(0, 64).toLowerCase();
  const similar = knownNames.flatMap((knownName) => {
    const known = knownName.toLowerCase();
    const edits = distance(given, known);
    const isPart = known.startsWith(given) || knownName.includes(name.charAt(0).toUpperCase() + name.slice(1));
    const overlaps = (given.length > 2 && isPart) || given.startsWith(known) || given.endsWith(known);
    return overlaps || edits <= Math.max(given.length, known.length) * 0.4 ? [{ knownName, edits }] : [];
  });
  return similar.sort((a, b) => a.edits - b.edits)[0]?.knownName ?? null;
}

/** Like `unknownOptions`, for long lists: suggests a similar name. Clients don't call it, to keep their bundle small. */
export function misspeltOptions(options: unknown, knownNames: readonly string[], path?: string): ConfigProblem[] {
  return unknownOptions(options, knownNames, path).map((problem) => {
    const nearest = problem.isUnknown === true ? nearestName(problem.option.replace(/^.*\./, ""), knownNames) : null;
    return nearest === null ? problem : { ...problem, allowed: `did you mean ${nearest}?` };
  });
}
