import { type CallOptions, timeoutOf } from "./call.js";
import type { CallSignal, Clock } from "./ports.js";

/** The time limit and the abort signal of a call. They apply to the whole call, with all its waits and attempts. */
export interface Limits {
  /** The name of the call in its errors. */
  readonly operation:
    | "dispatch"
    | "read"
    | "propose"
    | "openSession"
    | "keepAlive"
    | "close"
    | "schedule"
    | "lock"
    | "release"
    | "connect"
    | "upgrade"
    | "compare"
    | "takeSnapshot"
    | "exportSnapshot";
  /** The end of the time limit, in monotonic ms. */
  readonly deadline: number;
  readonly timeoutMs: number;
  readonly signal: CallSignal | undefined;
}

/**
 * Returns the limits of a call that begins now.
 * @throws {ConfigError} if `timeoutMs` is not above 0.
 * @throws the signal's reason if the signal is aborted.
 */
export function limitsOf(
  operation: Limits["operation"],
  options: CallOptions,
  defaultMs: number,
  clock: Pick<Clock, "now">,
  knownNames?: readonly string[],
): Limits {
  const timeoutMs = timeoutOf(options, defaultMs, knownNames);
  const { signal } = options;
  signal?.throwIfAborted();
  return { operation, deadline: clock.now() + timeoutMs, timeoutMs, signal };
}
