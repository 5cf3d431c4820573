import { unknownOptions } from "../base/check.js";
import { ConfigError } from "../base/errors.js";
import { isPromise } from "../base/ports.js";
import { isName, MAX_NAME } from "../coordination/fields.js";

/** What one user may see and do. What a grant omits is forbidden. */
export interface Grant<S = unknown, A = unknown> {
  /** Names the user. Each user has its own keys of `dispatch`, and its own share of every limit. */
  readonly user: string | number;
  /**
   * Returns the part of the state that the user sees, as plain data. It runs after each change, so it must be quick,
   * and not async. Return parts of the state rather than copies: a part that has not changed then costs nothing.
   */
  readonly view?: (state: S) => unknown;
  /**
   * True if the user may dispatch this action. The action comes from the network, so it may be any plain data, whatever
   * its type says. An exception refuses the action.
   */
  readonly allow?: boolean | ((action: A) => boolean | Promise<boolean>);
  /** True if the user may take the lock of this name. A schedule needs `schedule/<name>`. It must not be async. */
  readonly locks?: boolean | ((name: string) => boolean);
}

/** A role or a grant, checked. */
export interface Rights {
  /** "" for a role. */
  readonly user: string;
  readonly view: ((state: unknown) => unknown) | null;
  /** Null if no action is allowed. */
  readonly allow: ((action: unknown) => unknown) | null;
  readonly mayLock: (name: string) => boolean;
  readonly maySeeLock: (name: string) => boolean;
}

export type ViewingRights = Rights & { readonly view: NonNullable<Rights["view"]> };

const yes = (): boolean => true;
const no = (): boolean => false;
const whole = (state: unknown): unknown => state;

/**
 * The role `read` sees the whole state and all locks. `write` and `admin` may do everything.
 * @param onError hears of a `locks` that is async.
 * @throws {ConfigError} if `verdict` is neither a role nor a grant.
 */
export function rightsOf(verdict: unknown, onError?: (error: unknown) => void): Rights {
  if (verdict === "read") return { user: "", view: whole, allow: null, mayLock: no, maySeeLock: yes };
  if (verdict === "write" || verdict === "admin")
    return { user: "", view: whole, allow: yes, mayLock: yes, maySeeLock: yes };
  checkGrant(verdict);
  const { user, view = null, allow = false, locks = false } = verdict as Grant;
  const mayLock = typeof locks === "boolean" ? () => locks : strictly(locks, onError);
  return { user: String(user), view, allow: allow === true ? yes : allow || null, mayLock, maySeeLock: mayLock };
}

/** A promise or any other value that is merely truthy allows nothing. */
function strictly(locks: (name: string) => unknown, onError?: (error: unknown) => void): Rights["mayLock"] {
  let isReported = false; // a list of locks asks for each name
  return (name) => {
    const answer = locks(name);
    if (!isPromise(answer)) return answer === true;
    const report = (cause: unknown): void => {
      if (!isReported) onError?.(new TypeError("a grant's `locks` must not be async; the lock was refused", { cause }));
      isReported = true;
    };
    answer.then(report, report);
    return false;
  };
}

function checkGrant(verdict: unknown): void {
  if (typeof verdict !== "object" || verdict === null) {
    const allowed = `"read", "write", "admin", a grant such as { user, view, allow }, or null; it returned a ${typeof verdict}`;
    throw new ConfigError([{ option: "the result of authorize", value: "(hidden)", allowed }]);
  }
  const problems = unknownOptions(verdict, ["user", "view", "allow", "locks"], "grant");
  const { user, view, allow, locks } = verdict as Partial<Grant>;
  if (!isName(user) && !Number.isFinite(user))
    problems.push({ option: "grant.user", value: user, allowed: `a number, or 1 to ${MAX_NAME} characters` });
  if (view !== undefined && typeof view !== "function")
    problems.push({ option: "grant.view", value: view, allowed: "a function of the state" });
  for (const [name, value] of Object.entries({ allow, locks }))
    if (!["undefined", "boolean", "function"].includes(typeof value))
      problems.push({ option: `grant.${name}`, value, allowed: "true, false or a function" });
  if (problems.length > 0) throw new ConfigError(problems);
}
