import type { Committed } from "../../../../lib/base/ports.js";
import type { StoreEntry } from "../../../../lib/store/reducer/replicated-machine.js";
import type { TaggedCommand, TaggedMachine } from "../../../../lib/testing/simulation/machines.js";
import type { ListsMachine } from "./programs.js";

/** The machine of a store whose state is in a database, as that of `openSqlite` is. */
export class StoreOnDisk {
  readonly machine: ListsMachine;
  #isPeeking = false;

  /**
   * @param disk `inMemory` behind `onDisk`.
   * @param onAction gets each action that passes the sessions. After a restart, the database may have it already.
   */
  constructor(inMemory: ListsMachine, disk: TaggedMachine, onAction: (action: Committed<unknown>) => void) {
    this.machine = {
      ...inMemory,
      ...disk,
      apply(batch: readonly StoreEntry<TaggedCommand>[]) {
        for (const entry of batch) if ((entry.change ?? entry.pipe) === undefined) onAction(entry);
        return disk.apply(batch);
      },
      snapshot: () => (this.#isPeeking ? inMemory : disk).snapshot(),
    };
  }

  /** Takes the snapshot of a wrapper as if the state were in memory. Only the node may ask the database for one. */
  peek(wrapper: Pick<TaggedMachine, "snapshot">): AsyncIterable<Uint8Array> {
    this.#isPeeking = true;
    const chunks = wrapper.snapshot();
    this.#isPeeking = false;
    return chunks;
  }
}
