/** Remembers the state machines that a call of an earlier node may still change. */
const innermost = new WeakMap<object, object>();
const running = new WeakMap<object, Promise<unknown>>();

/** A program may wrap the same machine anew for each node, so a wrapper stands for its innermost machine. */
export function noteWrapper(machine: object, wrapper: object): void {
  innermost.set(wrapper, innermost.get(machine) ?? machine);
}

export function noteRunning(machine: object, call: unknown): void {
  const key = innermost.get(machine) ?? machine;
  const calls = Promise.allSettled([running.get(key), call]);
  running.set(key, calls);
  void calls.then(() => running.get(key) === calls && running.delete(key));
}

export function hasRunningCall(machine: object): boolean {
  return running.has(innermost.get(machine) ?? machine);
}
