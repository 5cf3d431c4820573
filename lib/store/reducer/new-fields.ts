import { digestOf } from "../../base/codec/digest.js";
import { pathText } from "../../base/codec/path.js";
import { kindOf } from "../../base/codec/plain-data.js";
import { START_AFRESH } from "../../base/development-advice.js";
import { ConfigError } from "../../base/errors.js";
import type { Evolution } from "./evolution.js";

/** Each missing field costs two digests of `initial`. So many are data that actions have deleted. */
const MAX_MISSING = 100;

/**
 * Actions may have deleted a field that the state lacks. So a field is new only if `initial` without it has the logged digest.
 * @throws {ConfigError} if `initial` has gained a field that no migration gives to the state.
 */
export function refuseNewFields<S, A>(evolution: Evolution<S, A>, state: S): void {
  const { origin, pending, version, program } = evolution;
  if (!evolution.hasOtherInitial || pending !== null || version > (program.version ?? 0)) return;
  const missing = missingPaths(program.initial, state);
  if (missing.length > MAX_MISSING) return;
  // All missing fields may be new, or only one, or all but one.
  const guesses = [missing, ...missing.flatMap((path) => [[path], missing.filter((other) => other !== path)])];
  const added = guesses.find((paths) => digestOf(program.initial, paths).text === origin?.initial);
  if (added === undefined) return;
  const migration = `version: ${Math.max(version + 1, program.version ?? 0)}, versionOf: () => ${version}, migrations: { ${version + 1}: { before: oldReducer, up: (state) => (${copyWith(added)}), timers: (action) => action } }`;
  const error = new ConfigError([{ option: "initial", value: undefined, allowed: "new fields only with a migration" }]);
  const message = `\`initial\` has gained ${added.map(pathText).join(", ")}, which the stored state lacks. Take that out again, or add a migration: \`${migration}\`. ${START_AFRESH}`;
  throw Object.assign(error, { message });
}

/** The paths of the fields that `initial` has and `state` lacks, also in nested objects. */
function missingPaths(initial: unknown, state: unknown): string[][] {
  if (kindOf(initial) !== "object" || kindOf(state) !== "object") return [];
  const stored = state as Readonly<Record<string, unknown>>;
  return Object.entries(initial as object).flatMap(([key, value]) => {
    if (Object.hasOwn(stored, key)) return missingPaths(value, stored[key]).map((path) => [key, ...path]);
    return value === undefined ? [] : [[key]]; // a digest leaves such a field out
  });
}

/** The source text of a copy of the state's object at `parent`, with the fields at `paths` added. */
function copyWith(paths: readonly string[][], parent: readonly string[] = []): string {
  const fields = [...new Set(paths.map((path) => path[parent.length] as string))].map((key) => {
    const below = paths.filter((path) => path[parent.length] === key && path.length > parent.length + 1);
    return `${key}: ${below.length === 0 ? ["initial", ...parent, key].join(".") : copyWith(below, [...parent, key])}`;
  });
  return `{ ...${pathText(parent)}, ${fields.join(", ")} }`;
}
