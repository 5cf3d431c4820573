/** What the library has only for the programs of the first release. The rest is in `testing/deprecated.ts`. */
import type { Observable } from "rxjs";
import { ConfigError, type ConfigProblem } from "./errors.js";
import type { Clock, StateMachine } from "./ports.js";

/** @deprecated Use `Pick<Clock, "schedule">`. */
export type Scheduler = Pick<Clock, "schedule">;

/** Returns an error that is an instance of both `ConfigError` and `RangeError`, because programs catch either. */
export function outOfRange(problems: readonly ConfigProblem[]): ConfigError {
  // `instanceof` finds the classes of rxraft by their marks, so the chain of prototypes is free for `RangeError`.
  const prototype = Object.create(RangeError.prototype, {
    [Symbol.for("rxraft.RaftError")]: { value: true },
    [Symbol.for("rxraft.ConfigError")]: { value: true },
    constructor: { value: ConfigError },
  }) as object;
  return Object.setPrototypeOf(new ConfigError(problems), prototype) as ConfigError;
}

const PREPARE = Symbol.for("rxraft.prepare");

/**
 * Attaches a `prepare` to the notices of a machine. A wrapper that was written before `prepare` existed passes on only
 * `notices`. Its node still has to put the session limits into the log.
 */
export function lendPrepare<C>(notices: Observable<unknown>, prepare: (command: C) => C): void {
  Object.defineProperty(notices, PREPARE, { value: prepare });
}

export function lentPrepare<C>({
  notices,
}: Pick<StateMachine<C, unknown>, "notices">): ((command: C) => C) | undefined {
  return (notices as { readonly [PREPARE]?: (command: C) => C } | undefined)?.[PREPARE];
}
