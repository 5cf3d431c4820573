/**
 * Returns the lowest integer from `low` on that passes `test`, or `high` if none below `high` does. If an integer
 * passes, all higher ones must pass too.
 */
export function binarySearch(low: number, high: number, test: (at: number) => boolean): number {
  while (low < high) {
    const middle = Math.floor((low + high) / 2); // no shift, because a log index can exceed 32 bits
    if (test(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}
