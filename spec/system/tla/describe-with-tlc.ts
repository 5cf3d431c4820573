import { whyTlcIsMissing } from "./tlc.js";
import { needing } from "../../support/skipping.js";

/** Like `describe`, but skips the tests and says why if Java or TLC is missing. */
export function describeWithTlc(name: string, tests: () => void): void {
  const missing = whyTlcIsMissing();
  needing(`TLC (${missing ?? ""})`, missing === null, describe)(name, tests);
}
