import { isPromise } from "../../base/ports.js";

/** @throws {TypeError} if the function that `returnedBy` names has returned `undefined` or a promise. */
export function checkedState<S>(state: S, returnedBy: string): S {
  if (state === undefined)
    throw new TypeError("it returned undefined; return a state for every action, and null for an empty state");
  return synchronous(state, returnedBy);
}

/** @throws {TypeError} if `value` is a promise. */
export function synchronous<T>(value: T, returnedBy: string): T {
  if (typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then !== "function") return value;
  Promise.resolve(value).catch(() => undefined); // an unhandled rejection would end the process of every node
  const hint = isPromise(value) ? "" : "; if that is a statement of an ORM, end it with get(), all() or sync()";
  throw new TypeError(`it returned a promise; ${returnedBy} must not be async${hint}`);
}
