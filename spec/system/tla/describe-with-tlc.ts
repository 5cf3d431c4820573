import { whyTlcIsMissing } from "./tlc.js";

/** Like `describe`, but skips the tests and says why if Java or TLC is missing. */
export function describeWithTlc(name: string, tests: () => void): void {
  const missing = whyTlcIsMissing();
  if (missing === null) return describe(name, tests);
  process.stderr.write(`skipped the tests of ${name}: ${missing}\n`);
  describe.skip(name, tests);
}
