import { ConfigError, type ConfigProblem } from "./errors.js";
import { fieldsOf } from "./fields.js";

/** The allowed values of an option, and its default. */
export interface Rule<T> {
  /** Completes the text "allowed: …" of the ConfigError. */
  readonly allowed: string;
  readonly accepts: (value: unknown) => boolean;
  readonly default: T;
}

export type Rules = Readonly<Record<string, Rule<unknown>>>;

/** What `checked` returns for a table of rules. */
export type Checked<R> = { readonly [K in keyof R]: R[K] extends Rule<infer T> ? T : never };

/**
 * Checks options against a table of rules, and returns them with their defaults.
 * @param otherProblems problems of the other arguments, to be reported in the same error.
 * @param path for nested options, the name of the option that contains them.
 * @throws {ConfigError} that lists every unknown name and every wrong value.
 * @example
 * const { concurrency, onError } = checked(options, {
 *   concurrency: whole({ min: 1 }, 64),
 *   onError: oneOf(["throw", "emit"], "throw"),
 * });
 */
export function checked<R extends Rules>(
  options: unknown,
  rules: R,
  otherProblems: readonly ConfigProblem[] = [],
  path?: string,
): Checked<R> {
  const problems = unknownOptions(options, Object.keys(rules), path);
  const settings = settingsOf(options, rules, problems, path);
  problems.push(...otherProblems);
  if (problems.length > 0) throw new ConfigError(problems);
  return settings;
}

/** Like `checked`, but it ignores names without a rule. A wrong value is added to `problems`, and gets its default. */
export function settingsOf<R extends Rules>(
  options: unknown,
  rules: R,
  problems: ConfigProblem[],
  path?: string,
): Checked<R> {
  const settings: Record<string, unknown> = {};
  for (const [name, { allowed, accepts, default: fallback }] of Object.entries(rules)) {
    const value = fieldsOf(options)[name];
    if (fallback !== undefined) settings[name] = fallback;
    if (value === undefined) continue;
    if (accepts(value)) settings[name] = value;
    else problems.push({ option: path === undefined ? name : `${path}.${name}`, value, allowed });
  }
  return settings as Checked<R>;
}

export function rule<T>(allowed: string, accepts: (value: unknown) => boolean, fallback: T): Rule<T> {
  return { allowed, accepts, default: fallback };
}

/** For an option that is checked where it is used. */
export function anything<T>(fallback: T): Rule<T> {
  return rule("anything", () => true, fallback);
}

/** Without `max`, the number must be a safe integer. With `max: Infinity`, it may be Infinity. */
export function whole<T extends number | undefined>(
  { min, max }: { readonly min: number; readonly max?: number },
  fallback: T,
): Rule<number | T> {
  const isInRange = (value: number): boolean => value >= min && value <= (max ?? Number.MAX_SAFE_INTEGER);
  return rule(
    max === undefined ? `a whole number of at least ${min}` : `a whole number from ${min} to ${max}`,
    (value) => typeof value === "number" && Math.floor(value) === value && isInRange(value),
    fallback,
  );
}

export function positive(fallback: number): Rule<number> {
  return rule("a number above 0", (value) => typeof value === "number" && value > 0, fallback);
}

export function flag(fallback: boolean): Rule<boolean> {
  return rule("true or false", (value) => typeof value === "boolean", fallback);
}

export function callback<T>(fallback: T): Rule<T> {
  return rule("a function", (value) => typeof value === "function", fallback);
}

export function oneOf<const T extends string>(values: readonly T[], fallback: T): Rule<T> {
  const allowed = values.map((value) => `"${value}"`).join(" or ");
  return rule(allowed, (value) => values.includes(value as T), fallback);
}

/**
 * Returns a problem for each key of `options` that is not in `knownNames`, or one if `options` is not an object.
 * @param path for nested options, the name of the option that contains them.
 */
export function unknownOptions(options: unknown, knownNames: readonly string[], path?: string): ConfigProblem[] {
  if (typeof options !== "object" || options === null || Array.isArray(options)) {
    const value = typeof options === "string" ? "(hidden)" : options; // a text may be a token or a private key
    return [{ option: path ?? "options", value, allowed: `an object with ${knownNames.join(", ")}` }];
  }
  const allowed = knownNames.length === 0 ? "remove it" : `remove it, or use ${knownNames.join(", ")}`;
  return Object.keys(options)
    .filter((name) => !knownNames.includes(name))
    .slice(0, 20) // limits the work, because `options` may come from the network
    .map((name) => ({
      option: path === undefined ? name : `${path}.${name}`,
      value: undefined,
      allowed,
      isUnknown: true,
    }));
}

/** @throws {ConfigError} with the problems that `unknownOptions` finds. */
export function refuseUnknownOptions(options: unknown, knownNames: readonly string[], path?: string): void {
  const problems = unknownOptions(options, knownNames, path);
  if (problems.length > 0) throw new ConfigError(problems);
}

/**
 * Checks that `value`, an argument or an option, is the right kind of object: it must have `property`.
 * @throws {ConfigError} made from `option`, `value` and `allowed`, if the property is missing.
 */
export function refuseWithout(property: string, option: string, value: unknown, allowed: string): void {
  if (!(property in Object(value))) throw new ConfigError([{ option, value, allowed }]);
}

/** A node, or the replicated store that has it. */
export type NodeOrStore<N> = N | { readonly node: N };

/**
 * Returns the node of a store, or the node itself. A store is unwrapped even if it has the `members` too, such as `events`.
 * @throws {ConfigError} if the node lacks one of the `members`, for example because the user passed a promise.
 */
export function nodeOf<N>(source: NodeOrStore<N>, ...members: (keyof N & string)[]): N {
  const hasMembers = (value: unknown): boolean => members.every((member) => member in Object(value));
  const isRemote = isRemoteStore(source);
  const isNode = hasMembers(source) && !isStore(source) && !isRemote;
  const node = isNode ? source : (source as { readonly node?: N } | null | undefined)?.node;
  if (hasMembers(node)) return node as N;
  const allowed = isRemote
    ? "a node, or the store of a member; a remote store has no node"
    : "a node or a store; await the call that opens it, and in a test use a test cluster instead of a double";
  throw new ConfigError([{ option: "node", value: source, allowed }]);
}

/** True for a replicated store. Not `instanceof`, because the store may come from another copy of the package. */
export function isStore(value: unknown): boolean {
  return "dispatch" in Object(value) && "node" in Object(value);
}

/** True for a store of `connect`. It has `events` and `metrics` too, but not those of a node. */
export function isRemoteStore(value: unknown): boolean {
  return "locker" in Object(value) && !("node" in Object(value));
}

/** Runs `check`. If it throws a ConfigError, adds the error's problems to `problems` and returns null. */
export function collectProblems<T>(problems: ConfigProblem[], check: () => T): T | null {
  try {
    return check();
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error;
    problems.push(...error.problems);
    return null;
  }
}
