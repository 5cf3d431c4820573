import { closeChunks, MACHINE_PACE_BYTES, paced } from "../base/chunks.js";
import type { OutdatedError } from "../base/errors.js";
import type { RecoveredState } from "../base/ports.js";
import type { LogIndex } from "../core/entry.js";
import { dueJump } from "../core/index-jump.js";
import { Applier } from "./applier.js";
import type { NodeContext } from "./context.js";
import type { ResolvedOptions } from "./options.js";

interface JumpParts extends Pick<NodeContext, "clock" | "commandCodec" | "stateMachine" | "storage"> {
  readonly resolved: ResolvedOptions;
}

/**
 * Completes `rxraft recover --lost-majority` (see `core/index-jump.ts`): applies the whole log, and replaces it with a
 * snapshot at the first index of the new history. After a crash or an error, the next start begins again. Returns
 * `state` itself if no jump is due.
 * @param outdated null if the state machine has restored the stored snapshot.
 * @throws {OutdatedError} if the state machine is too old for the data.
 */
export async function jumpIfDue(
  parts: JumpParts,
  state: RecoveredState,
  outdated: OutdatedError | null,
): Promise<RecoveredState> {
  const meta = dueJump(state);
  if (meta === null) return state;
  if (outdated !== null) throw outdated;
  await applyLog(parts, (state.snapshot?.last.index ?? 0) + 1, state.lastLog.index);
  const chunks = paced(parts.stateMachine.snapshot(), parts.clock, MACHINE_PACE_BYTES);
  const snapshot = await parts.storage
    .saveSnapshot(meta, chunks, { replaceLog: true })
    .finally(() => closeChunks(chunks));
  return { ...state, snapshot, compacted: meta.last, lastLog: meta.last, terms: [], configurations: [] };
}

async function applyLog(parts: JumpParts, from: LogIndex, to: LogIndex): Promise<void> {
  const errors: unknown[] = [];
  const fail = (_operation: string, error: unknown): void => void errors.push(error);
  const applier = new Applier({ ...parts, fail }, parts.resolved.core.maxApplyBytes, () => undefined);
  applier.apply({ from, to, entries: null });
  await applier.whenIdle();
  if (errors.length > 0) throw errors[0];
}
