/**
 * Returns a function that runs `work` in the current async context, whoever calls it. A reaction to a promise runs in the
 * context in which it was added, so this needs no module of Node.js.
 */
export function inCurrentContext<T>(work: () => T | Promise<T>): () => Promise<T> {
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
