import { messageOf, RaftError, StorageError } from "../../../base/errors.js";
import { isFake, realClock } from "../../../base/real-clock.js";
import { Entries } from "../../../core/entries.js";
import type { LogId, LogIndex } from "../../../core/entry.js";
import type { Run } from "../../../core/run.js";
import type { DurableWrite } from "../../../core/turn.js";
import type { LogReader } from "./log-reader.js";
import type { LogRecord, LogState } from "./log-record.js";
import type { Segments } from "./segments.js";
import { isOutOfSpace } from "./shortages.js";

/** Once the entries of a record exceed this size, further changes go into the next record. */
const MAX_GROUP_BYTES = 1024 * 1024;

/** Wraps the write of each record. Tests use this to count writes and to make them fail. */
export type AroundWrite = (write: () => Promise<void>) => Promise<void>;

/** A change to the log. It becomes durable as a whole or not at all. */
type Change =
  | Append
  /** Removes the entries through `compacted`. */
  | { readonly type: "compact"; readonly compacted: LogId }
  /** Removes all entries. The next entry must follow `last`. */
  | { readonly type: "reset"; readonly last: LogId }
  /** Changes nothing. Submit a barrier to wait until all earlier changes are durable. */
  | { readonly type: "barrier" };

/** A `DurableWrite`, with its entries as runs. */
interface Append extends Pick<DurableWrite, "hardState" | "truncateAfter"> {
  readonly type: "append";
  readonly entries: Entries;
}

interface PendingChange {
  readonly change: Change;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/**
 * Writes changes to the log. They are stored as "records" (log-record.ts). While a record is being written,
 * new changes wait. They then go into the next record together (group commit), up to `MAX_GROUP_BYTES`. Changes become
 * durable in the order of the `submit` calls, and the promises of these calls resolve in the same order.
 *
 * ```
 * submit     a    b c d           e
 * records    ├─ a ──┤├─ b c d ──┤ ├─ e ──┤
 * resolve           a           b c d    e
 * ```
 *
 * After a write has failed, nothing more is written (see `fail`). If the disk is merely full, the write waits for space
 * (shortages.ts).
 */
export class LogWriter {
  #state: LogState;
  /** Submitted changes that are not being written yet, in order. */
  #waiting: PendingChange[] = [];
  /** The changes of the record that is being written. */
  #writing: readonly PendingChange[] = [];
  #failure: Error | null = null;
  /** The error for changes that are submitted after `finish`; null until `finish` is called. */
  #closed: StorageError | null = null;
  /** Resolves when all submitted changes are written or rejected; null when nothing is left to write. */
  #run: Promise<void> | null = null;

  constructor(
    private readonly segments: Segments,
    private readonly reader: LogReader,
    state: LogState,
    private readonly aroundWrite: AroundWrite,
  ) {
    this.#state = state;
  }

  /** The state of the log as of the last durable record. */
  get state(): LogState {
    return this.#state;
  }

  /**
   * The error that has stopped all writing; null while the log can be written. If the writer has finished without a
   * failure, this is the `closed` error that was passed to `finish`.
   */
  get failure(): Error | null {
    return this.#failure;
  }

  /** Resolves when the change is durable. After a write has failed, all pending and later calls reject. */
  submit(change: Change): Promise<void> {
    const refusal = this.#failure ?? this.#closed;
    if (refusal !== null) return Promise.reject(refusal);
    return new Promise<void>((resolve, reject) => {
      this.#waiting.push({ change, resolve, reject });
      this.#run ??= this.#writeAll();
    });
  }

  /** True if a pending append or reset changes entries at or before `index`. Compactions don't count. */
  isChanging(index: LogIndex): boolean {
    return [...this.#writing, ...this.#waiting].some(({ change }) => firstChanged(change) <= index);
  }

  /**
   * Stops all writing for good, and rejects all pending and later changes. A failed write is never repeated: the
   * operating system may have dropped the data of this write, and the next sync could succeed although the data is not
   * on the disk.
   * @returns the error of the first failure
   */
  fail(error: unknown): Error {
    const failure = this.#failure ?? (error instanceof RaftError ? error : writeError(error));
    this.#failure = failure;
    const rejected = [...this.#writing, ...this.#waiting];
    this.#writing = [];
    this.#waiting = [];
    for (const { reject } of rejected) reject(failure);
    return failure;
  }

  /**
   * Waits until all submitted changes are written or rejected, then appends the closing record. Later changes are
   * rejected with `closed`.
   * @throws {StorageError} if the closing record can't be written, unless the disk is merely full.
   */
  async finish(closed: StorageError): Promise<void> {
    this.#closed = closed;
    while (this.#run !== null) await this.#run;
    if (this.#failure !== null) return;
    this.#failure = closed;
    await this.segments.appendClosingRecord(this.#state).catch((error: unknown) => {
      if (!isOutOfSpace(error)) throw writeError(error);
    });
  }

  /** Removes the segments (log files) whose entries are all compacted. */
  async removeCompacted(): Promise<void> {
    if (this.#failure !== null) throw this.#failure;
    try {
      await this.segments.removeUnused();
    } catch (error) {
      throw this.fail(error);
    }
  }

  async #writeAll(): Promise<void> {
    while (this.#waiting.length > 0) {
      // Let the current callbacks finish first. Any changes that they submit can then go into the same record.
      const { nextTick } = process as { readonly nextTick: (callback: () => void) => void };
      await new Promise<void>((resolve) => (isFake(nextTick) ? realClock.yield(resolve) : nextTick(resolve)));
      this.#writing = this.#takeGroup();
      try {
        await this.#write(this.#writing.map(({ change }) => change));
      } catch (error) {
        this.fail(error);
        break;
      }
      const written = this.#writing;
      this.#writing = [];
      for (const { resolve } of written) resolve();
    }
    this.#run = null;
  }

  /**
   * Takes the changes for the next record. Stops once they exceed `MAX_GROUP_BYTES`, so that encoding the record blocks
   * the thread for only a few milliseconds.
   */
  #takeGroup(): readonly PendingChange[] {
    let size = 0;
    for (let bytes = 0; size < this.#waiting.length && bytes <= MAX_GROUP_BYTES; size++) {
      const { change } = this.#waiting[size] as PendingChange;
      if (change.type === "append") bytes += change.entries.bytes;
    }
    return this.#waiting.splice(0, size);
  }

  async #write(changes: readonly Change[]): Promise<void> {
    if (changes.every(isEmpty)) return;
    const builder = new RecordBuilder(this.reader, this.#state);
    for (const change of changes) builder.add(change);
    let record = await builder.build();
    if (this.#failure !== null) throw this.#failure; // `fail` was called while the record was built
    let attempts = 0;
    await this.aroundWrite(async () => {
      if (attempts++ > 0) record = await this.#compactBefore(record);
      await this.segments.append(record);
    });
    this.#state = record.state;
  }

  /**
   * Lets pending compactions overtake a record that waits for space, because they may free that space. They touch only
   * durable, committed entries, so their order doesn't matter. Returns the record as it must now be written.
   */
  async #compactBefore(record: LogRecord): Promise<LogRecord> {
    const { last } = this.#state;
    let { compacted } = this.#state;
    const overtaking: PendingChange[] = [];
    for (const pending of [...this.#writing, ...this.#waiting]) {
      const { change } = pending;
      if (change.type !== "compact" || change.compacted.index > Math.min(last.index, record.previousIndex)) continue;
      if (change.compacted.index > compacted.index) compacted = change.compacted;
      overtaking.push(pending);
    }
    if (compacted !== this.#state.compacted && this.segments.isEndClean) {
      const state = { ...this.#state, compacted };
      await this.segments.append({ previousIndex: last.index, entries: Entries.NONE, state });
      this.#state = state;
      for (const { resolve } of overtaking) resolve();
      await this.segments.removeUnused();
    }
    const isBehind = record.state.compacted.index < this.#state.compacted.index;
    return isBehind ? { ...record, state: { ...record.state, compacted: this.#state.compacted } } : record;
  }
}

function isEmpty(change: Change): boolean {
  if (change.type !== "append") return change.type === "barrier";
  return change.hardState === null && change.truncateAfter === null && change.entries.length === 0;
}

function firstChanged(change: Change): LogIndex {
  switch (change.type) {
    case "append":
      return Math.min((change.truncateAfter ?? Infinity) + 1, change.entries.runs[0]?.index ?? Infinity);
    case "reset":
      return 0;
    case "compact":
    case "barrier":
      return Infinity;
  }
}

function writeError(error: unknown): StorageError {
  const message = messageOf(error);
  return new StorageError(
    "append",
    `the write failed (${message}); nothing more is written: fix the cause and start the node again with all its files`,
    { cause: error },
  );
}

/**
 * Combines several changes into one record with the same effect.
 *
 * ```
 * log       1 2 3 4 5 6 7 8      append: truncateAfter 6, entries 7' 8'
 * record    previousIndex 6 · entries 7' 8' · state
 * ```
 */
class RecordBuilder {
  #hardState;
  #compacted: LogId;
  #previousIndex: LogIndex;
  #runs: Run[] = [];

  constructor(
    private readonly reader: LogReader,
    private readonly before: LogState,
  ) {
    this.#hardState = before.hardState;
    this.#compacted = before.compacted;
    this.#previousIndex = before.last.index;
  }

  add(change: Change): void {
    switch (change.type) {
      case "append":
        return this.#append(change);
      case "compact":
        if (change.compacted.index > this.#lastIndex)
          throw new StorageError("compact", `entry ${change.compacted.index} was truncated during its compaction`);
        if (change.compacted.index > this.#compacted.index) this.#compacted = change.compacted;
        return;
      case "reset":
        this.#compacted = change.last;
        this.#previousIndex = change.last.index;
        this.#runs = [];
        return;
      case "barrier":
        return;
      default:
        change satisfies never;
    }
  }

  async build(): Promise<LogRecord> {
    const last = this.#last() ?? { index: this.#previousIndex, term: await this.reader.termAt(this.#previousIndex) };
    const state = { hardState: this.#hardState, compacted: this.#compacted, last };
    return { previousIndex: this.#previousIndex, entries: new Entries(this.#runs), state };
  }

  get #lastIndex(): LogIndex {
    return this.#runs.at(-1)?.lastIndex ?? this.#previousIndex;
  }

  #append({ hardState, truncateAfter, entries }: Append): void {
    if (hardState !== null) this.#hardState = hardState;
    if (truncateAfter !== null) this.#truncateAfter(truncateAfter);
    const last = this.#lastIndex;
    const [first] = entries.runs;
    if (first !== undefined && first.index !== last + 1)
      throw new StorageError("append", `entry ${first.index} does not follow the last entry, ${last}`);
    for (const run of entries.runs) this.#runs.push(run);
  }

  #truncateAfter(index: LogIndex): void {
    if (index < this.#compacted.index)
      throw new StorageError(
        "append",
        `can't truncate after ${index}: the log is compacted through ${this.#compacted.index}`,
      );
    this.#runs = [...new Entries(this.#runs).slice(0, index - this.#previousIndex).runs];
    this.#previousIndex = Math.min(this.#previousIndex, index);
  }

  /**
   * Returns the index and term of the log's last entry after all changes. Returns null if the term is not in memory,
   * which can happen after a truncation.
   */
  #last(): LogId | null {
    const run = this.#runs.at(-1);
    if (run !== undefined) return { index: run.lastIndex, term: run.term };
    if (this.#previousIndex === this.#compacted.index) return this.#compacted;
    if (this.#previousIndex === this.before.last.index) return this.before.last;
    return null;
  }
}
