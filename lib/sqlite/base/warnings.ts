/** The warnings of `SqliteMachine`. */
import type { WarningCode } from "../../base/warning.js";
import { reasonOf } from "./driver.js";

export type Warning = readonly [code: WarningCode, message: string];

export function commitFailed(error: unknown): Warning {
  const message = `a commit to the database has failed (${reasonOf(error)}). The log has the writes, and the member tries again; check its disk`;
  return ["RXRAFT_COMMIT_FAILED", message];
}

export function timerWaits(reason: string): Warning {
  const message = `a timer needs the transaction ${reason}; it waits for a member that can run it, or until it is cancelled`;
  return ["RXRAFT_TIMER_WAITS", message];
}

/** An imported database has only the count of its migrations, which a person has given. */
export function migrationSkipped(inherited: number, declared: number): Warning {
  const message = `the database began with ${inherited} migrations, but the program has ${declared}, so its next one would never run; if --migrations of rxraft import was too high, fill the list up to ${inherited} with empty texts`;
  return ["RXRAFT_MIGRATION_SKIPPED", message];
}
