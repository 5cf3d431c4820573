/**
 * Waits until Node.js has reported every unhandled rejection, so that Jest fails the running test if there is one. A
 * listener for `unhandledRejection` would not be called here, because Jest gives tests a copy of `process` (see
 * spec/node/unhandled.long.spec.ts).
 */
export async function rejectionsReported(): Promise<void> {
  for (let i = 0; i < 3; i += 1) await new Promise((resolve) => setImmediate(resolve));
}
