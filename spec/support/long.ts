/**
 * Marks a slow test in a file that also has faster ones. It is defined only in `npm run test:all`.
 *
 *     long(it)("survives a restart", async () => { … });
 *     long(it.each([1, 2]))("works with %i nodes", async (nodes) => { … });
 *     long(describe)("in real processes", () => { … });
 */
export function long<Define extends (...args: never[]) => unknown>(define: Define): Define {
  const { RXRAFT_LONG_TESTS: longTests } = globalThis as LongTestGlobals;
  return ((...args) => {
    if (longTests === undefined) return;
    longTests.depth += 1;
    define(...args);
    longTests.depth -= 1;
  }) as Define;
}

/** jest.all.config.js sets this global. Its `depth` tells long-only-environment.cjs that a long test is being defined. */
interface LongTestGlobals {
  readonly RXRAFT_LONG_TESTS?: { depth: number };
}
