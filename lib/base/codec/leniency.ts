/**
 * An entry before `STRICT_FORMAT` may change a `Date` of the state, and may add what a snapshot drops, such as a getter.
 * It must apply like that for ever. A `Date` and a `Table` don't know their store, so this fact can't be passed to them.
 */
let isLenientNow = false;

/** @param work must be synchronous. */
export function leniently<T>(work: () => T): T {
  const before = isLenientNow;
  isLenientNow = true;
  try {
    return work();
  } finally {
    isLenientNow = before;
  }
}

export function isLenient(): boolean {
  return isLenientNow;
}
