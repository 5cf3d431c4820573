/** A path into a state is written `state.users.ann.tags.0`. A key with other characters is quoted: `state["a.b"]`. */

// Literals, because a bundler drops only those if they are unused.
const IS_BARE = /^[\p{L}\p{N}_$@:/-]+$/u;
const STEP = /\.(\*|[\p{L}\p{N}_$@:/-]+)|\[("(?:[^"\\]|\\.)*")\]/guy;
const ROOT = "state";

/** The keys of a path. Null stands for any key. */
export type Pattern = readonly (string | null)[];

export function pathText(keys: readonly string[]): string {
  return ROOT + keys.map((key) => (IS_BARE.test(key) ? `.${key}` : `[${JSON.stringify(key)}]`)).join("");
}

/** Reads a path below the root, in which `*` stands for any key. Returns null for any other text. */
export function parsePattern(text: string): Pattern | null {
  const steps = [...text.slice(ROOT.length).matchAll(STEP)];
  if (steps.length === 0 || ROOT + steps.map(([step]) => step).join("") !== text) return null;
  try {
    return steps.map(([, bare, quoted = ""]) => (bare === "*" ? null : (bare ?? (JSON.parse(quoted) as string))));
  } catch {
    return null; // an escape that JSON doesn't have
  }
}

/** Returns what the patterns say of the paths below `key`; null if one of them matches `key` itself. */
export function patternsBelow(patterns: readonly Pattern[], key: string | number): readonly Pattern[] | null {
  if (patterns.length === 0) return patterns;
  const matching = patterns.filter(([first]) => first === null || first === String(key));
  return matching.some(({ length }) => length === 1) ? null : matching.map((pattern) => pattern.slice(1));
}
