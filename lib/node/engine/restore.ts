import { closeChunks, restoring } from "../../base/chunks.js";
import { OutdatedError } from "../../base/errors.js";
import type { StateMachine } from "../../base/ports.js";

/**
 * Restores the state machine from a snapshot. Returns an `OutdatedError` if the snapshot needs a newer version of the
 * state machine, and null on success. Throws any other error.
 */
export async function restoreMachine(
  stateMachine: Pick<StateMachine<never, unknown>, "restore">,
  chunks: AsyncGenerator<Uint8Array, void>,
): Promise<OutdatedError | null> {
  let outdated: OutdatedError | null = null;
  try {
    await restoring(stateMachine.restore(chunks));
  } catch (error) {
    if (!(error instanceof OutdatedError)) throw error; // fatal; closing the storage will close the snapshot
    outdated = error;
  }
  await closeChunks(chunks); // the state machine may have left the snapshot open
  return outdated;
}
