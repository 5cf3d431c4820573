import type { Entry, LogIndex } from "../core/entry.js";
import type { ApplyEffect } from "../core/turn.js";
import { OutdatedError } from "../errors.js";
import type { Committed, StateMachine } from "../ports.js";
import type { NodeContext } from "./engine.js";
import type { AppliedRange } from "./proposals.js";
import { MAX_BUSY_MS } from "./turn-loop.js";

/**
 * Applies committed entries to the state machine, in log order. The core hands out one batch at a time. If the entries
 * are in memory and the state machine returns its results synchronously, no promise is created. Entries that are no
 * longer in memory are read from storage, about `maxApplyBytes` at a time.
 */
export class Applier {
  /** Resolves when the current batch has been applied. Null unless a batch is being applied asynchronously. */
  private busy: Promise<void> | null = null;
  /** True while the state machine's `apply` runs synchronously. */
  private isInside = false;
  private isClosed = false;
  /** The entries of the latest batch. */
  private entries: readonly Entry[] = [];

  /** @param onApplied called after the state machine has applied `range`, which took `applyMs`. */
  constructor(
    private readonly node: Pick<NodeContext, "clock" | "commandCodec" | "fail" | "stateMachine" | "storage">,
    private readonly maxApplyBytes: number,
    private readonly onApplied: (range: AppliedRange, applyMs: number) => void,
  ) {}

  /** True between batches. A state machine that calls `takeSnapshot()` inside `apply` finds the applier busy. */
  get isIdle(): boolean {
    return this.busy === null && !this.isInside;
  }

  /** Resolves when no batch is being applied. */
  async whenIdle(): Promise<void> {
    while (this.busy !== null) await this.busy;
  }

  apply(effect: ApplyEffect): void {
    if (this.isClosed) return;
    let done: Promise<void> | undefined;
    try {
      done =
        effect.entries === null ? this.applyFromStorage(effect.from, effect.to) : this.applyEntries(effect.entries);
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
   * Reports the error. If an entry needs a newer version of the state machine (`OutdatedError`), first applies the
   * earlier entries of the same batch.
   */
  private async handleError(error: unknown): Promise<void> {
    const { fail } = this.node;
    try {
      if (error instanceof OutdatedError && !this.isClosed)
        await this.applyEntries(this.entries.filter(({ index }) => index < (error.index ?? 0)));
      fail("apply", error);
    } catch (later) {
      fail("apply", later);
    }
  }

  private async applyFromStorage(from: LogIndex, to: LogIndex): Promise<void> {
    const { storage, clock } = this.node;
    let heldSince = clock.now();
    for (let next = from; next <= to;) {
      const entries = await storage.read(next, to, this.maxApplyBytes);
      if (this.isClosed) return;
      await this.applyEntries(entries);
      next += entries.length;
      // Storage and state machine may both answer from memory. Then the whole loop runs in microtasks, and without a
      // pause it would block every timer until the last entry is applied.
      if (next > to || clock.now() - heldSince < MAX_BUSY_MS) continue;
      await new Promise<void>((resolve) => clock.yield(resolve));
      heldSince = clock.now();
    }
  }

  private applyEntries(entries: readonly Entry[]): Promise<void> | undefined {
    const { clock, commandCodec, stateMachine } = this.node;
    const startedAt = clock.now();
    this.entries = entries;
    const batch: Committed<unknown>[] = [];
    for (const { kind, index, term, payload } of entries)
      if (kind === "command") batch.push({ index, term, command: commandCodec.decode(payload) });
    const finish = (results: readonly unknown[]): void =>
      this.onApplied({ entries, results: alignResults(entries, batch.length, results) }, clock.now() - startedAt);
    this.isInside = true;
    const results = batch.length === 0 ? [] : stateMachine.apply(batch);
    this.isInside = false;
    if (results instanceof Promise) return results.then(finish);
    finish(results);
    return undefined;
  }
}

/** Restores the state machine from a snapshot. Returns the error if the snapshot needs a newer version; else null. */
export async function restoreMachine(
  stateMachine: Pick<StateMachine<never, unknown>, "restore">,
  chunks: AsyncIterable<Uint8Array>,
): Promise<OutdatedError | null> {
  try {
    await stateMachine.restore(chunks);
    return null;
  } catch (error) {
    if (error instanceof OutdatedError) return error;
    throw error;
  }
}

/** Returns one result for each entry. The result is undefined if the entry is not a command. */
function alignResults(entries: readonly Entry[], commands: number, results: readonly unknown[]): readonly unknown[] {
  if (results.length !== commands)
    throw new Error(
      `the state machine returned ${results.length} results for ${commands} commands; \`apply\` must return one result for each command, in order`,
    );
  if (commands === entries.length) return results;
  let next = 0;
  return entries.map((entry) => (entry.kind === "command" ? results[next++] : undefined));
}
