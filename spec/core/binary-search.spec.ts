import { binarySearch } from "../../lib/core/binary-search.js";

describe.each([0, 3, 2 ** 40])("a binary search from %d", (low) => {
  it("finds the first integer that passes, or the end, and tests only integers in the range", () => {
    for (let high = low; high < low + 9; high += 1)
      for (let first = low; first <= high; first += 1) {
        const tested: number[] = [];
        const found = binarySearch(low, high, (at) => {
          tested.push(at);
          return at >= first;
        });
        expect(found).toBe(first);
        expect(tested.filter((at) => at < low || at >= high)).toEqual([]);
      }
  });
});
