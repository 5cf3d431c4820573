import { unknownOptions } from "../../../base/check.js";
import { comparableOf } from "../../../base/comparable.js";
import type { ConfigProblem } from "../../../base/errors.js";
import { parsePattern } from "../../../base/codec/path.js";
import { isRecord } from "../../../core/is-record.js";

/** How a node compares its state. */
export interface CompareOptions {
  /**
   * By default, a member serves nothing while a majority has another state, or if its log leads to another state than
   * before its restart. With false, it goes on serving, and only reports that.
   */
  readonly strict: boolean;
  /** Paths whose values may differ, such as `state.users.*.seenAt`. The lists of all members count. */
  readonly ignore: readonly string[];
}

/** The list travels with each check. */
export const MAX_IGNORED = 100;
const MAX_PATH_LENGTH = 200;

/** Checks the option `compare`, and fills in its defaults. Returns null if the node compares nothing. */
export function compareOptionsOf(
  { compare, stateMachine }: { readonly compare?: unknown; readonly stateMachine?: object },
  problems: ConfigProblem[],
): CompareOptions | null {
  const refuse = (option: string, value: unknown, allowed: string): null => {
    problems.push({ option, value, allowed });
    return null;
  };
  if (compare === false) return null;
  if (comparableOf(stateMachine) === null)
    return compare === undefined
      ? null
      : refuse("compare", compare, "only false, unless the state machine has the method comparable()");
  const given = compare === undefined || compare === true ? {} : compare;
  if (!isRecord(given)) return refuse("compare", compare, 'false, or an object such as { ignore: ["state.cache"] }');
  problems.push(...unknownOptions(given, ["strict", "ignore"], "compare"));
  const { strict = true, ignore = [] } = given;
  if (typeof strict !== "boolean") return refuse("compare.strict", strict, "true or false");
  if (!Array.isArray(ignore) || ignore.length > MAX_IGNORED)
    return refuse("compare.ignore", ignore, `an array of at most ${MAX_IGNORED} paths`);
  for (const [at, path] of (ignore as unknown[]).entries())
    if (!isIgnorable(path))
      refuse(`compare.ignore[${at}]`, path, 'a path such as state.users.*.seenAt, state.todos.0 or state["a key"]');
  return { strict, ignore: [...(ignore as string[])] };
}

export function isIgnorable(path: unknown): path is string {
  return typeof path === "string" && path.length <= MAX_PATH_LENGTH && parsePattern(path) !== null;
}
