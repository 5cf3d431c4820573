/**
 * Marks a slow test in a file that also has quick ones. It is defined only in `npm run test:all`.
 *
 *     long(it)("survives a restart", async () => { … });
 *     long(it.each([1, 2]))("works with %i nodes", async (nodes) => { … });
 *     long(describe)("in real processes", () => { … });
 */
export function long<Define extends (...args: never[]) => unknown>(define: Define): Define {
  return "RXRAFT_LONG_TESTS" in globalThis ? define : ((() => undefined) as unknown as Define);
}
