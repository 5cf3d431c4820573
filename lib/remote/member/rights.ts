import { unknownOptions } from "../../base/check.js";
import { AccessError, ConfigError } from "../../base/errors.js";
import { isPromise } from "../../base/ports.js";
import { isName } from "../../store/coordination/fields.js";
import { isUserId, USER_RULE } from "../../store/user-option.js";

/** What one user may see and do. What a grant omits is forbidden. */
export interface Grant<S = unknown, A = unknown, View = unknown> {
  /** Names the user. Each user has its own keys of `dispatch`, and its own share of every limit. */
  readonly user: string | number;
  /**
   * Returns the part of the state that the user sees, as plain data. It runs after each change, so it must be quick,
   * and not async. Return parts of the state rather than copies: a part that has not changed then costs nothing.
   *
   * Grants that have the very same function share one run of it. With a `stateCodec`, the member copies each view after
   * each change.
   */
  readonly view?: (state: S) => View;
  /**
   * True if the user may dispatch this action. The action comes from the network, so it may be any plain data, whatever
   * its type says. An exception refuses the action.
   */
  readonly allow?: boolean | ((action: A) => boolean | Promise<boolean>);
  /** True if the user may take the lock of this name. A schedule needs `schedule/<name>`. It must not be async. */
  readonly locks?: boolean | ((name: string) => boolean);
  /**
   * The names of the queries that the user may run, or a function that accepts a name and its argument. It must not be
   * async. A query gets the `user`, so a right that depends on the data belongs there.
   */
  readonly queries?: readonly string[] | ((name: string, argument: unknown) => boolean);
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
  /** Null if no query is allowed. */
  readonly mayQuery: QueryCheck | null;
}

type QueryCheck = (name: string, argument: unknown) => boolean;

const yes = (): boolean => true;
const no = (): boolean => false;
const whole = (state: unknown): unknown => state;

/**
 * Takes an error that a client is not told about. Must not throw.
 * @param subject what has failed, for `ErrorReported`.
 */
export type ReportError = (error: unknown, subject: string) => void;

/**
 * The role `read` sees the whole state and all locks, and runs every query. `write` and `admin` may do everything.
 * @param onError hears of a `locks` or `queries` that is async, and of an exception of `queries`.
 * @throws {ConfigError} if `verdict` is neither a role nor a grant.
 */
export function rightsOf(verdict: unknown, onError?: ReportError): Rights {
  if (verdict === "read") return { user: "", view: whole, allow: null, mayLock: no, maySeeLock: yes, mayQuery: yes };
  if (verdict === "write" || verdict === "admin")
    return { user: "", view: whole, allow: yes, mayLock: yes, maySeeLock: yes, mayQuery: yes };
  checkGrant(verdict);
  const { user, view = null, allow = false, locks = false, queries = [] } = verdict as Grant;
  const mayLock = typeof locks === "boolean" ? () => locks : strictly(locks, "locks", onError);
  const mayQuery =
    typeof queries === "function"
      ? refusingOnError(strictly(queries, "queries", onError), onError)
      : queries.length === 0
        ? null
        : (name: string) => queries.includes(name);
  return {
    user: String(user),
    view,
    allow: allow === true ? yes : allow || null,
    mayLock,
    maySeeLock: mayLock,
    mayQuery,
  };
}

/** A promise or any other value that is merely truthy allows nothing. */
function strictly<Args extends unknown[]>(
  accepts: (...args: Args) => unknown,
  field: string,
  onError?: ReportError,
): (...args: Args) => boolean {
  let isReported = false; // a list of locks asks for each name
  return (...args) => {
    const answer = accepts(...args);
    if (!isPromise(answer)) return answer === true;
    const report = (cause: unknown): void => {
      if (!isReported)
        onError?.(new TypeError(`a grant's \`${field}\` must not be async; the call was refused`, { cause }), field);
      isReported = true;
    };
    answer.then(report, report);
    return false;
  };
}

/** One query's failure must not end the others on its stream. */
function refusingOnError(mayQuery: QueryCheck, onError?: ReportError): QueryCheck {
  return (name, argument) => {
    try {
      return mayQuery(name, argument);
    } catch (error) {
      onError?.(error, "queries");
      return false;
    }
  };
}

function checkGrant(verdict: unknown): void {
  if (typeof verdict !== "object" || verdict === null) {
    const allowed = `"read", "write", "admin", a grant such as { user, view, allow }, or null; it returned a ${typeof verdict}`;
    throw new ConfigError([{ option: "the result of authorize", value: "(hidden)", allowed }]);
  }
  const problems = unknownOptions(verdict, ["user", "view", "allow", "locks", "queries"], "grant");
  const { user, view, allow, locks, queries = [] } = verdict as Partial<Grant>;
  if (!isUserId(user)) problems.push({ option: "grant.user", value: user, allowed: USER_RULE });
  if (view !== undefined && typeof view !== "function")
    problems.push({ option: "grant.view", value: view, allowed: "a function of the state" });
  for (const [name, value] of Object.entries({ allow, locks }))
    if (!["undefined", "boolean", "function"].includes(typeof value))
      problems.push({ option: `grant.${name}`, value, allowed: "true, false or a function" });
  if (typeof queries !== "function" && !(Array.isArray(queries) && queries.every((name) => isName(name))))
    problems.push({ option: "grant.queries", value: queries, allowed: "an array of names, or a function" });
  if (problems.length > 0) throw new ConfigError(problems);
}

/** @throws {AccessError} */
export function viewOf({ view }: Rights, otherwise = "connect with `state: false`"): NonNullable<Rights["view"]> {
  if (view !== null) return view;
  throw new AccessError("forbidden", `this client's grant has no \`view\`; give it one, or ${otherwise}`);
}

/** @throws {AccessError} unless the client may see something of the state. */
export function requireSight(rights: Rights): void {
  if (rights.view === null && rights.mayQuery === null)
    throw new AccessError("forbidden", "this client's grant has no `view` and no `queries`");
}
