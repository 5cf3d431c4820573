/**
 * The rule for the async context, in which services keep their visitor (`AsyncLocalStorage`):
 *
 * - What runs for one call, subscription or job runs in the context in which that began, however long it was queued, and
 *   also on a retry. Whoever queues such work keeps `currentContext()` with it.
 * - What serves all callers, such as a reducer or a shared query, runs in the empty context: `withoutContext`.
 *
 * Otherwise, queued work would run as the visitor whose call has happened to wake the queue.
 */
import { builtinModule } from "./builtin-module.js";

/** A captured context. `runInAsyncScope` calls `work` at once; the promises and timers that `work` creates inherit the context. */
export interface AsyncContext {
  runInAsyncScope<Args extends unknown[], T>(work: (...args: Args) => T, self?: unknown, ...args: Args): T;
}

export const currentContext: () => AsyncContext = /* @__PURE__ */ contextCapturer();

const ROOT_CONTEXT: AsyncContext = /* @__PURE__ */ rootContext();

/** Returns a function that runs `work` in `context`, whoever calls it. */
export function bindContext<Args extends unknown[], T>(
  work: (...args: Args) => T,
  context = currentContext(),
): (...args: Args) => T {
  return (...args) => context.runInAsyncScope(work, undefined, ...args);
}

/** Calls `work` in the context of no visitor. */
export function withoutContext<T>(work: () => T): T {
  return emptyContext().runInAsyncScope(work);
}

/** Each is a copy, because with `--no-async-context-frame`, `run` and `enterWith` write to the context that is running. */
export function emptyContext(): AsyncContext {
  return ROOT_CONTEXT.runInAsyncScope(currentContext);
}

/** The part of `AsyncLocalStorage` that rxraft uses. */
export interface ContextStorage<V> {
  run<T>(value: V, work: () => T): T;
  getStore(): V | undefined;
}

/** Undefined in a browser. */
export function createContextStorage<V>(): ContextStorage<V> | undefined {
  const hooks = builtinModule("node:async_hooks") as { AsyncLocalStorage: new () => ContextStorage<V> } | undefined;
  return hooks && new hooks.AsyncLocalStorage();
}

function contextCapturer(): () => AsyncContext {
  const hooks = builtinModule("node:async_hooks") as
    { readonly AsyncResource: new (type: string) => AsyncContext } | undefined;
  if (hooks === undefined) {
    // Edge runtimes have this global. Browsers have no contexts.
    const { AsyncLocalStorage: storages } = globalThis as {
      readonly AsyncLocalStorage?: { snapshot?(): <T>(work: () => T) => T };
    };
    return () => {
      const run = storages?.snapshot?.() ?? ((work) => work());
      return { runInAsyncScope: (work, self, ...args) => run(() => work.apply(self, args)) };
    };
  }
  // `AsyncLocalStorage.snapshot()` costs many times as much.
  class Resource extends hooks.AsyncResource {
    /** Tells test runners that this is no open handle. */
    hasRef(): boolean {
      return false;
    }
  }
  return () => new Resource("rxraft");
}

/**
 * No runtime offers the empty context, so this is the one in which rxraft is loaded. That is a visitor's if a request
 * imports rxraft. Node.js keeps the values of all storages under these symbols, so there they can be taken out.
 */
function rootContext(): AsyncContext {
  const context = currentContext();
  for (const key of Object.getOwnPropertySymbols(context))
    if (key.description === "kResourceStore" || key.description === "context_frame")
      Reflect.set(context, key, undefined);
  return context;
}

/**
 * Like `bindContext`, but `work` may begin a microtask later. This also works where only an import reaches
 * `AsyncLocalStorage`, because a reaction to a promise runs in the context that has added it.
 */
export function inCurrentContext<T>(work: () => T | Promise<T>): () => T | Promise<T> {
  if (builtinModule("node:async_hooks") !== undefined) return bindContext(work);
  let begin: () => void;
  const prepare = (): Promise<T> =>
    new Promise<void>((resolve) => (begin = resolve)).then(() => {
      next = prepare();
      return work();
    });
  let next = prepare();
  return () => {
    begin();
    return next;
  };
}
