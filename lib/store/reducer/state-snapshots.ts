import { ByteReader } from "../../base/chunks.js";
import type { StateMachine } from "../../base/ports.js";
import type { ReducerState } from "./reducer-state.js";
import type { ShownState } from "./shown-state.js";
import { type Head, MERE_INITIAL, readHead, withHead } from "./snapshot-head.js";

/**
 * Writes and restores the snapshots of a reducer's store.
 * @param resetMachine calls the machine's `reset`, which its user may have wrapped.
 */
export function stateSnapshots<S, A>(
  held: ReducerState<S, A>,
  shown: ShownState<S>,
  initial: S,
  resetMachine: () => void | Promise<void>,
): Pick<StateMachine<A, unknown>, "copiesState" | "snapshot" | "restore" | "reset"> {
  const { evolution, timers, contexts, recorder } = held;
  const { journal } = recorder;
  /** The state that `reset` has dropped, until a snapshot takes its place. */
  let dropped: S | undefined;

  const restoreState = async (head: Head, reader: ByteReader): Promise<void> => {
    evolution.restore(head.lineage, head.version);
    held.replace(await evolution.formOf().restore(reader.rest()), head.index);
    timers.restore(head.timers ?? []);
    if (held.index > 0) recorder.noteSnapshot(held.index, dropped);
    shown.showRestored(held.state, held.index);
    recorder.feed.publish();
  };

  return {
    copiesState: true,
    snapshot() {
      evolution.requireRightBeginning(); // a snapshot would keep the wrong state for good
      const view = journal.view();
      const head = {
        index: held.index === 0 && evolution.newest > 0 ? MERE_INITIAL : held.index,
        lineage: evolution.lineage,
        ...evolution.headVersion,
        ...(view && { journal: view }),
      };
      return withHead(
        timers.size === 0 ? head : { ...head, timers: timers.view() },
        evolution.formOf().slicesOf(held.stored().state, evolution.isStrict),
      );
    },
    async restore(chunks: AsyncIterable<Uint8Array>) {
      const reader = new ByteReader(chunks);
      try {
        const head = await readHead(reader);
        if (Object.is(head.index, MERE_INITIAL)) await resetMachine();
        else await restoreState(head, reader);
        evolution.takeFormatOfSnapshot();
        journal.restore(head.journal);
        journal.publish();
      } finally {
        dropped = undefined;
        await reader.close();
      }
    },
    reset() {
      dropped = held.frozenState();
      held.replace(initial, 0);
      evolution.reset();
      evolution.isStrict = false;
      timers.restore([]);
      journal.restore(undefined);
      contexts.reset();
      shown.show(held.state, held.index, false);
    },
  };
}
