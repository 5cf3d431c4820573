import { Entries, withEntries } from "./entries.js";
import type { LogIndex, NodeId, Term } from "./entry.js";
import { invariant } from "./invariant.js";
import type { RaftLog } from "./log.js";
import type { Outbound, RaftMessage } from "./messages.js";
import { Queue } from "./queue.js";
import type { DurableWrite, HardState } from "./turn.js";

/**
 * Tracks which part of the state is on disk. Each turn issues at most one write. Writes are numbered and complete in
 * order.
 *
 * A completed write makes its entries durable, except for entries that a later write truncates. So each write in flight
 * remembers the last index that it makes durable (`through`), and a truncation lowers this index:
 *
 *     write 1: append 5..8 (term 2)                     in flight, through = 8
 *     write 2: truncate after 5, append 6..7 (term 3)   now write 1 has through = 5
 *     write 1 completes: durable through 5, not 8
 *
 * A simpler rule would be wrong: "when a write completes, its entries are durable if they are still in the log".
 * Suppose that, in the example, the next leader sends the original entries 6..8 again before write 1 completes. They
 * are back in the log in memory, but write 2 will still remove them from the disk.
 */
export class Durability {
  /** The last entry that is durable and that no later write removes. */
  persistedIndex: LogIndex = 0;
  persistedTerm: Term = 0;
  persistedVote: NodeId | null = null;
  #nextWriteId = 1;
  readonly #pending = new Queue<PendingWrite>();
  /** The last entry that was handed to storage. Its write may still be in flight. */
  #issuedThrough: LogIndex = 0;
  /** The next write truncates the log after this index; null if it truncates nothing. */
  #truncateAfter: LogIndex | null = null;
  /** True if the hard state (term, vote and `promiseMs`) changed in this turn. The next write then contains it. */
  #hardStateStaged = false;
  /** The id of the newest write in flight that contains term and vote; 0 for none. */
  #hardStateWrite = 0;
  /** Messages that wait for term and vote to be durable. */
  #held: HeldMessage[] = [];

  restore(hardState: HardState, last: LogIndex): void {
    this.persistedTerm = hardState.term;
    this.persistedVote = hardState.votedFor;
    this.persistedIndex = last;
    this.#issuedThrough = last;
  }

  /** True if the current term and vote are on disk. */
  get isHardStateDurable(): boolean {
    return !this.#hardStateStaged && this.#hardStateWrite === 0;
  }

  /**
   * Adds term and vote to the next write. If the term changed, drops all waiting messages, because they belong to the
   * old term.
   */
  stageHardState(termChanged: boolean): void {
    this.#hardStateStaged = true;
    if (termChanged) this.#held = [];
  }

  /**
   * Makes the next write truncate the log after `index`. Does nothing if storage was never given the removed entries.
   */
  stageTruncate(index: LogIndex): void {
    if (index >= this.#issuedThrough) return;
    this.#issuedThrough = index;
    this.#truncateAfter = index;
    this.persistedIndex = Math.min(this.persistedIndex, index);
    for (const write of this.#pending) write.through = Math.min(write.through, index);
  }

  /** Holds a message back until term and vote are durable. Returns false if the message can be sent now. */
  hold(to: NodeId, message: RaftMessage): boolean {
    if (this.isHardStateDurable) return false;
    this.#held.push({ to, message, afterWrite: this.#hardStateStaged ? this.#nextWriteId : this.#hardStateWrite });
    return true;
  }

  /**
   * Returns the turn's only write. It contains the changes from `stageHardState` and `stageTruncate`, and all entries
   * that storage has not been given yet. Returns null if there is nothing to write.
   */
  takeWrite(hardState: HardState, log: RaftLog): DurableWrite | null {
    const last = log.last.index;
    if (!this.#hardStateStaged && this.#truncateAfter === null && this.#issuedThrough === last) return null;
    const id = this.#nextWriteId;
    this.#nextWriteId += 1;
    const entries = this.#issuedThrough === last ? Entries.NONE : unwritten(log, this.#issuedThrough + 1);
    const staged = this.#hardStateStaged ? hardState : null;
    if (staged !== null) this.#hardStateWrite = id;
    const write = withEntries({ id, hardState: staged, truncateAfter: this.#truncateAfter }, entries);
    this.#pending.push({ id, hardState: staged, entries: entries.length > 0, through: last });
    this.#hardStateStaged = false;
    this.#truncateAfter = null;
    this.#issuedThrough = last;
    return write;
  }

  /** Records that write `id`, and every earlier one, is durable. */
  complete(id: number): Completion {
    invariant(id < this.#nextWriteId, () => `write ${id} is reported as durable, but was never issued`);
    let hardState: HardState | null = null;
    let through = this.persistedIndex;
    for (let write = this.#pending.first; write !== undefined && write.id <= id; write = this.#pending.first) {
      this.#pending.shift();
      hardState = write.hardState ?? hardState;
      if (write.entries) through = Math.max(through, write.through);
    }
    if (hardState !== null) {
      this.persistedTerm = hardState.term;
      this.persistedVote = hardState.votedFor;
    }
    if (id >= this.#hardStateWrite) this.#hardStateWrite = 0;
    const moved = through > this.persistedIndex;
    this.persistedIndex = through;
    return { hardState, persistedIndex: moved ? through : null, released: this.#release(id) };
  }

  /**
   * Records that a durable snapshot through `index` has replaced the log. Writes in flight no longer make entries after
   * `index` durable.
   */
  restart(index: LogIndex): void {
    this.persistedIndex = index;
    this.#issuedThrough = index;
    this.#truncateAfter = null;
    for (const write of this.#pending) write.through = Math.min(write.through, index);
  }

  #release(id: number): readonly Outbound[] {
    if (this.#held.length === 0) return [];
    const released = this.#held.filter(({ afterWrite }) => afterWrite <= id);
    if (released.length > 0) this.#held = this.#held.filter(({ afterWrite }) => afterWrite > id);
    return released;
  }
}

interface PendingWrite {
  readonly id: number;
  readonly hardState: HardState | null;
  readonly entries: boolean;
  /** The last entry that becomes durable with this write. A later truncation lowers this index. */
  through: LogIndex;
}

interface HeldMessage extends Outbound {
  readonly afterWrite: number;
}

/** The state that became durable with a write. */
interface Completion {
  readonly hardState: HardState | null;
  /** The last durable entry; null if this write did not change it. */
  readonly persistedIndex: LogIndex | null;
  /** Messages that waited for this write. */
  readonly released: readonly Outbound[];
}

/**
 * Returns the entries from `first` to the end of the log. They are in memory, because the log removes only durable
 * entries from memory.
 */
function unwritten(log: RaftLog, first: LogIndex): Entries {
  const entries = log.slice(first, log.last.index, Infinity);
  invariant(entries !== null, () => `entry ${first} was removed from memory before it was written`);
  return entries;
}
