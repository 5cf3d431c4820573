/**
 * A hook for React 18 or later.
 * @module rxraft/react
 */
import { useCallback, useState, useSyncExternalStore } from "react";
import type { Observable } from "rxjs";
import { ConfigError } from "../../base/errors.js";
import { AnswerStream } from "../../store/queries/followed.js";

type Live<T> = Observable<unknown> & { readonly getValue: () => T };

/**
 * Returns the current value of `store.state`, `store.connection`, `store.metrics` or a followed query, and renders the
 * component again when it changes. An error of the stream goes to the nearest error boundary.
 *
 * A query is undefined until its first answer, and always on the server. Other streams have their current value
 * during hydration too. So if the server has rendered without a store, hydrate without one; see docs/recipes/nextjs.md.
 *
 * @throws {ConfigError} if the argument has no current value, like the result of `pipe`.
 * @example
 * const todos = useLive(store.follow('todos', { page })) ?? [];
 */
export function useLive<T>(live: Live<T>): T;
/** Without a stream, such as before the store has connected, the value is undefined. */
export function useLive<T>(live: Live<T> | null | undefined): T | undefined;
export function useLive<T>(live: Live<T> | null = null): T | undefined {
  if (live !== null) requireLive(live);
  const [failure, setFailure] = useState<{ readonly error: unknown }>();
  const subscribe = useCallback(
    (onChange: () => void) => {
      const subscription = live?.subscribe({ next: onChange, error: (error: unknown) => setFailure({ error }) });
      return () => subscription?.unsubscribe();
    },
    [live],
  );
  const getValue = (): T | undefined => live?.getValue();
  // Hydration must repeat the server's output, even if another subscriber already has the answer.
  const value = useSyncExternalStore(subscribe, getValue, live instanceof AnswerStream ? () => undefined : getValue);
  if (failure !== undefined) throw failure.error;
  return value;
}

function requireLive(live: Partial<Live<unknown>>): void {
  if (typeof live.getValue === "function" && "subscribe" in live) return;
  const allowed = "a stream with a current value, such as store.state or store.follow(name), without pipe";
  throw new ConfigError([{ option: "the argument of useLive", value: live, allowed }]);
}
