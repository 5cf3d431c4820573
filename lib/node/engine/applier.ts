import { OutdatedError, StorageError } from "../../base/errors.js";
import { isPromise } from "../../base/ports.js";
import { Entries, entriesOf } from "../../core/entries.js";
import type { Entry, LogIndex } from "../../core/entry.js";
import type { ApplyEffect } from "../../core/turn.js";
import type { AppliedRange } from "./calls/proposals.js";
import { commandsOf, type DecodedBatch, type CommandRun, commandRunsOf } from "./command-runs.js";
import { APPLY_RUNS, type NodeContext } from "./context.js";
import { AsyncSliceLength, SliceLength } from "./slice-length.js";
import { MAX_BUSY_MS } from "./turn-loop.js";

/**
 * Applies committed entries to the state machine, in log order. The core hands out one batch at a time. If the entries
 * are in memory and the state machine returns its results synchronously, no promise is created. Entries that are no
 * longer in memory are read from storage, about `maxApplyBytes` at a time. If a batch would block the thread or its
 * callers for too long, it is split into slices, with one `apply` call for each slice.
 */
export class Applier {
  /** Resolves when the current batch has been applied. Null unless a batch is being applied asynchronously. */
  private busy: Promise<void> | null = null;
  /** True while the state machine's `apply` runs synchronously. */
  private isInside = false;
  private isClosed = false;
  private readonly slices = new SliceLength();
  private readonly asyncSlices = new AsyncSliceLength();
  /** The entries of the latest slice. */
  private entries = Entries.NONE;
  /** The readers of the live state, for which the next slice waits. */
  private readonly holds = new Set<Promise<void>>();
  /** Since when a slice waits for the promise of `apply`, or for a hold; Infinity if none does. */
  runningSince = Infinity;
  /** Called with each slice that the state machine applies asynchronously. */
  onPending: ((results: Promise<readonly unknown[]>) => void) | null = null;
  /** Ends a slice at `index`, and calls back before the state machine gets the next entry. */
  stop: { readonly index: LogIndex; readonly onReached: () => void } | null = null;

  /**
   * @param onApplied called after the state machine has applied `range`, which took `applyMs`.
   * @param divide finds this node's own commands among the entries. Default: there are none.
   */
  constructor(
    private readonly node: Pick<NodeContext, "clock" | "commandCodec" | "fail" | "stateMachine" | "storage" | "watch">,
    private readonly maxApplyBytes: number,
    private readonly onApplied: (range: AppliedRange, applyMs: number) => void,
    private readonly divide = (entries: Entries): CommandRun[] => commandRunsOf(entries, []),
  ) {}

  /**
   * True between batches. Also checks `isInside`, because the state machine may request a snapshot from inside a
   * synchronous `apply`. That snapshot must wait until `apply` has returned.
   */
  get isIdle(): boolean {
    return this.busy === null && !this.isInside;
  }

  /** The last entry that the state machine has got; Infinity if it gets no more. */
  get begunThrough(): LogIndex {
    return this.isClosed ? Infinity : (this.entries.last?.index ?? 0);
  }

  /** Resolves when no batch is being applied. */
  async whenIdle(): Promise<void> {
    while (this.busy !== null) await this.busy;
  }

  /** Keeps the state as it is until the returned function is called. */
  hold(): () => void {
    let release = (): void => undefined;
    const hold = new Promise<void>((resolve) => (release = resolve));
    this.holds.add(hold);
    return () => {
      this.holds.delete(hold);
      release();
    };
  }

  /** Resolves when the state may change. */
  async whenReleased(): Promise<void> {
    for (const hold of this.holds) await hold;
  }

  apply(effect: ApplyEffect): void {
    if (this.isClosed) return;
    let done: Promise<void> | undefined;
    try {
      const entries = entriesOf(effect);
      const isOneSlice = entries !== null && entries.length <= this.sliceLengthAt(effect.from);
      done = isOneSlice ? this.applyEntries(entries) : this.applyInSlices(effect, entries ?? Entries.NONE);
      done = done?.catch((error: unknown) => this.handleError(error));
    } catch (error) {
      done = this.handleError(error);
    }
    if (done === undefined) return;
    const busy = done.then(() => {
      if (this.busy === busy) this.busy = null; // the next batch may have set `busy` already
    });
    this.busy = busy;
  }

  /**
   * Called when the node ends, or when the log needs a newer version of the state machine. Entries that are still being
   * read from storage will not be applied.
   */
  close(): void {
    this.isClosed = true;
  }

  /**
   * Passes the error to `fail`. An `OutdatedError` means that one entry of the slice needs a newer version of the state
   * machine. In that case, first applies the entries that come before this entry.
   */
  private async handleError(error: unknown): Promise<void> {
    const { fail } = this.node;
    try {
      if (error instanceof OutdatedError && !this.isClosed)
        await this.applyEntries(this.entries.slice(0, (error.index ?? 0) - this.entries.firstIndex));
      fail("apply", error);
    } catch (later) {
      fail("apply", later);
    }
  }

  private async applyInSlices({ from, to }: ApplyEffect, loaded: Entries): Promise<void> {
    const { node } = this;
    const { clock } = node;
    let heldSince = clock.now();
    let ahead: Promise<Entry[]> | null = null;
    for (let next = from; next <= to;) {
      if (next > (loaded.last?.index ?? 0)) {
        loaded = Entries.of(await (ahead ?? readEntries(node, next, to, this.maxApplyBytes)));
        // The disk reads the next entries while the state machine applies these.
        const following = next + loaded.length;
        ahead = following <= to && !this.isClosed ? readEntries(node, following, to, this.maxApplyBytes) : null;
        ahead?.catch(() => undefined); // the `await` above gets the error
      }
      if (this.isClosed) return;
      const start = next - loaded.firstIndex;
      const slice = loaded.slice(start, start + this.sliceLengthAt(next));
      await this.applyEntries(slice);
      next += slice.length;
      // Storage and state machine may both answer from memory. In that case no `await` above yields to the event loop,
      // so yield here to let timers run.
      if (next > to || clock.now() - heldSince < MAX_BUSY_MS) continue;
      await new Promise<void>((resolve) => clock.yield(resolve));
      heldSince = clock.now();
    }
  }

  private sliceLengthAt(first: LogIndex): number {
    const { stop } = this;
    const length = Math.min(this.slices.length, this.asyncSlices.length);
    return stop === null || stop.index < first ? length : Math.min(length, stop.index - first + 1);
  }

  private applyEntries(entries: Entries): Promise<void> | undefined {
    const { clock, stateMachine } = this.node;
    const startedAt = clock.now();
    this.entries = entries;
    if (this.holds.size > 0) {
      this.runningSince = startedAt;
      return this.whenReleased().then(() => (this.isClosed ? undefined : this.applyEntries(entries)));
    }
    const runs = this.divide(entries);
    const count = runs.reduce((sum, run) => sum + run.count, 0);
    this.isInside = true;
    const results = count === 0 ? [] : this.applyRuns(runs);
    this.isInside = false;
    const blockedMs = clock.now() - startedAt;
    const finish = (values: readonly unknown[], applyMs: number): void => {
      this.runningSince = Infinity;
      this.node.watch.latestChange = null;
      if (count > 0) this.slices.measure(count, APPLY_RUNS in stateMachine ? stateMachine.blockedMs : blockedMs);
      if (count > 0) this.asyncSlices.measure(count, applyMs);
      this.onApplied({ entries, results: alignResults(entries, count, values) }, applyMs);
      if (this.stop !== null) this.reach(this.stop, entries);
    };
    if (isPromise(results)) {
      this.runningSince = startedAt;
      this.node.watch.latestChange = { method: "apply", result: results };
      this.onPending?.(results);
      return results.then((values) => finish(values, clock.now() - startedAt));
    }
    finish(results, blockedMs);
    return undefined;
  }

  private reach({ index, onReached }: NonNullable<Applier["stop"]>, { last }: Entries): void {
    if (last === null || last.index < index) return;
    this.stop = null;
    if (last.index === index && !this.isClosed) onReached();
  }

  private applyRuns(runs: readonly CommandRun[]): readonly unknown[] | Promise<readonly unknown[]> {
    const { commandCodec, stateMachine } = this.node;
    if (APPLY_RUNS in stateMachine) return stateMachine[APPLY_RUNS](runs);
    // Callers and state machine share a thread, so here each batch is a `CommandBatch`.
    return stateMachine.apply(
      commandsOf(runs as readonly CommandRun<unknown>[] as readonly CommandRun<DecodedBatch>[], commandCodec),
    );
  }
}

/**
 * Like `storage.read`, but rejects if a faulty storage does not return the entry `from`. Without this check, the caller
 * would ask for that entry again and again.
 */
export async function readEntries(
  { storage, watch }: Pick<NodeContext, "storage" | "watch">,
  from: LogIndex,
  to: LogIndex,
  maxBytes: number,
): Promise<Entry[]> {
  const entries = await watch.during("storage.read", storage.read(from, to, maxBytes));
  if (entries[0]?.index === from) return entries;
  throw new StorageError("read", `storage did not return entry ${from}; test the storage with \`storageSuite\``);
}

/** Returns one result for each entry. The result is undefined if the entry is not a command. */
function alignResults(entries: Entries, commands: number, results: readonly unknown[]): readonly unknown[] {
  if (results.length !== commands)
    throw new Error(
      `the state machine returned ${results.length} results for ${commands} commands; \`apply\` must return one result for each command, in order`,
    );
  if (commands === entries.length) return results;
  let next = 0;
  return entries.runs.flatMap(({ kind, count }) =>
    kind === "command" ? results.slice(next, (next += count)) : [undefined],
  );
}
