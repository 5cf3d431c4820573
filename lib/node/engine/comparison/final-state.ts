import { finalStateOf, spaceOf } from "../../../base/abilities.js";
import { StorageError } from "../../../base/errors.js";
import { Waits } from "../../../base/waits.js";
import { membersOf } from "../../../core/configuration.js";
import type { NodeContext } from "../context.js";
import type { SnapshotKeeper } from "../snapshots/keeper.js";
import type { SharedDigest } from "./note.js";
import type { Inspector } from "./port.js";

/** With the removal of an unfinished file, a stop takes at most a second more. */
const LIMIT_MS = 800;
/** The next start needs room for the log, and perhaps for a copy of the final state. */
const SHARE_OF_FREE_SPACE = 1 / 4;

/**
 * Saves the state of a sole member that stops, so that its next start can keep it if the reducer was edited meanwhile
 * (`Replay.keepFinalState`). Never rejects: the log has all data, and a start that misses this state says so.
 */
export async function saveFinalState(
  { clock, core, stateMachine, storage }: Pick<NodeContext, "clock" | "core" | "stateMachine" | "storage">,
  keeper: Pick<SnapshotKeeper, "applied" | "whenStill">,
  inspector: Inspector,
  remember: (digest: SharedDigest) => void,
): Promise<void> {
  const slot = finalStateOf(storage);
  const { index } = keeper.applied;
  const hasReplay = index > (core.snapshot?.last.index ?? 0) && index >= core.committedMembership.index;
  if (slot === undefined || !hasReplay || membersOf(core.configuration).length !== 1) return;
  const waits = new Waits(clock);
  const giveUp = (): void => waits.end(new StorageError("stop", "the final state takes too much time or space"));
  const deadline = clock.now() + LIMIT_MS;
  const cancelTimer = clock.schedule(LIMIT_MS, giveUp);
  const maxBytes = SHARE_OF_FREE_SPACE * (spaceOf(storage)?.freeBytes ?? Infinity);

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
    const digest = await waits.unlessEnded(keeper.whenStill(({ last }) => inspector.finish(last.index)));
    if (digest === null) return true;
    remember(digest);
    return keeper.whenStill(async (meta) => {
      if (meta.last.index !== digest.index) return false;
      await slot.save(meta, bounded(stateMachine.snapshot()[Symbol.asyncIterator]()));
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
