import { begun, closeChunks, MACHINE_PACE_BYTES, paced } from "../../../base/chunks.js";
import { CorruptLogError, StorageError } from "../../../base/errors.js";
import { finalStateOf, type FinalStateSlot } from "../../../base/final-state.js";
import { Waits } from "../../../base/waits.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { NodeContext } from "../context.js";
import { restoreMachine } from "../restore.js";
import type { SnapshotKeeper } from "../snapshots/keeper.js";
import type { OwnDigest, SharedDigest } from "./note.js";
import type { StateInspector } from "./port.js";

/** With the removal of an unfinished file, a stop takes at most a second more. */
const LIMIT_MS = 800;
/** The next start needs room for the log, and perhaps for a copy of the final state. */
const SHARE_OF_FREE_SPACE = 1 / 4;

/**
 * Saves the state of a sole member that stops, so that its next start can keep it if the reducer was edited meanwhile
 * (`Replay.keepFinalState`). Never rejects: the log has all data, and without this state a changed replay is refused.
 */
export async function saveFinalState(
  { clock, core, stateMachine, storage }: Pick<NodeContext, "clock" | "core" | "stateMachine" | "storage">,
  keeper: Pick<SnapshotKeeper, "applied" | "whenStill">,
  inspector: StateInspector,
  remember: (digest: SharedDigest) => void,
): Promise<void> {
  const slot = finalStateOf(storage);
  const { index } = keeper.applied;
  const hasReplay = index > (core.snapshot?.last.index ?? 0) && index >= core.committedMembership.index;
  if (slot === undefined || !hasReplay) return;
  const waits = new Waits(clock);
  const giveUp = (): void => waits.end(new StorageError("stop", "the final state takes too much time or space"));
  const deadline = clock.now() + LIMIT_MS;
  const cancelTimer = clock.schedule(LIMIT_MS, giveUp);
  const maxBytes = SHARE_OF_FREE_SPACE * (storage.space?.freeBytes ?? Infinity);

  // No pauses: the clock of a test may stand still, and a node that stops has no other work.
  async function* bounded(chunks: AsyncIterator<Uint8Array>): AsyncGenerator<Uint8Array> {
    for (let bytes = 0; ;) {
      const next = await waits.unlessEnded(chunks.next());
      if (next.done === true) return;
      bytes += next.value.length;
      if (bytes > maxBytes || clock.now() > deadline) giveUp();
      else yield next.value;
    }
  }

  /** Resolves with false if an entry was applied between the digest and the snapshot. */
  const attempt = async (): Promise<boolean> => {
    const digest = await waits.unlessEnded(keeper.whenStill(({ last }) => inspector.finalDigest(last.index)));
    if (digest === null) return true;
    remember(digest);
    return keeper.whenStill(async (meta) => {
      if (meta.last.index !== digest.index) return false;
      await slot.save(meta, bounded(begun(stateMachine.snapshot())));
      return true;
    });
  };

  try {
    while (!(await waits.unlessEnded(attempt())));
  } catch {
    giveUp();
  } finally {
    cancelTimer();
  }
}

/** Describes the final state; null if there is none, or if it is damaged. The log has all data without it. */
export async function finalMetaIn(slot: FinalStateSlot): Promise<SnapshotMeta | null> {
  try {
    const final = await slot.read();
    if (final !== null) await closeChunks(final.chunks);
    return final?.meta ?? null;
  } catch (error) {
    if (error instanceof CorruptLogError) return null;
    throw error;
  }
}

/**
 * Gives the state machine the final state, and resolves with its digest. Resolves with null if it is damaged, or if the
 * program can't decode it any more. The changed replay is refused then.
 * @throws {StorageError} because the disk may work at the next start.
 */
export async function restoreFinalState(
  { clock, stateMachine }: Pick<NodeContext, "clock" | "stateMachine">,
  slot: FinalStateSlot,
  inspector: StateInspector,
): Promise<OwnDigest | null> {
  const final = await slot.read();
  if (final === null) return null;
  try {
    await stateMachine.reset();
    const outdated = await restoreMachine(stateMachine, paced(final.chunks, clock, MACHINE_PACE_BYTES));
    return outdated === null ? await inspector.finalDigest(final.meta.last.index) : null;
  } catch (error) {
    if (error instanceof StorageError) throw error;
    return null;
  }
}
