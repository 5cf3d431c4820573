import { withoutContext } from "../../base/async-context.js";
import { OverloadedError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { MAX_CLAIMS } from "./claim.js";

/** A member writes at most one entry of renewals in this time. In a batch of 100, a renewal costs a thirtieth. */
export const MERGE_MS = 50;
const MAX_ENTRY_BYTES = 64 << 10;
const MAX_PENDING_CALLS = 2 * MAX_CLAIMS.all;

export interface EntryBatcherParts<Step, Answer> {
  readonly clock: Clock;
  readonly maxCommandBytes: number;
  /** Names the calls in an `OverloadedError`. */
  readonly resource: string;
  /** At least the length of the encoded step, and of the command around it. */
  readonly bytesOf: (step: Step) => number;
  /** Resolves with one answer for each step. */
  readonly propose: (steps: readonly Step[]) => Promise<readonly Answer[]>;
}

interface PendingCall<Step, Answer> {
  /** They share an entry. The caller gets the answer to the last one. */
  readonly steps: readonly Step[];
  resolve(answer: Answer): void;
  reject(error: unknown): void;
}

/** Merges the steps of a member's callers into few entries, in the order of the calls. */
export class EntryBatcher<Step, Answer> {
  /** The calls that wait or are proposed. */
  private pending = 0;
  private waiting: PendingCall<Step, Answer>[] = [];
  private due: { readonly gapMs: number; cancel(): void } | null = null;
  private flushedAt = -Infinity;

  constructor(private readonly parts: EntryBatcherParts<Step, Answer>) {}

  /** @param gapMs the steps may wait for others until this long after the previous entry. */
  add(steps: readonly Step[], gapMs: number): Promise<Answer> {
    const { clock, resource } = this.parts;
    if (this.pending >= MAX_PENDING_CALLS)
      return Promise.reject(new OverloadedError(resource, MAX_PENDING_CALLS, "retry later"));
    this.pending += 1;
    const delayMs = this.flushedAt + gapMs - clock.now();
    if (delayMs <= 0 && this.due?.gapMs !== 0) {
      this.due?.cancel();
      this.due = { gapMs: 0, cancel: () => undefined };
      void Promise.resolve().then(() => this.flush());
    } else if (gapMs < (this.due?.gapMs ?? Infinity)) {
      this.due?.cancel();
      this.due = { gapMs, cancel: clock.schedule(delayMs, () => this.flush()) };
    }
    return new Promise((resolve, reject) => this.waiting.push({ steps, resolve, reject }));
  }

  /** Call it when the node has ended. The waiting calls then get its error. */
  finish(): void {
    if (this.due === null || this.due.gapMs === 0) return;
    this.due.cancel();
    this.flush();
  }

  private flush(): void {
    const { waiting, parts } = this;
    this.waiting = [];
    this.due = null;
    this.flushedAt = parts.clock.now();
    const maxBytes = Math.min(MAX_ENTRY_BYTES, parts.maxCommandBytes);
    let entry: PendingCall<Step, Answer>[] = [];
    let bytes = 0;
    for (const each of waiting) {
      const ownBytes = each.steps.reduce((sum, step) => sum + parts.bytesOf(step), 0);
      bytes += ownBytes;
      if (bytes > maxBytes && entry.length > 0) {
        void this.send(entry);
        [entry, bytes] = [[], ownBytes];
      }
      entry.push(each);
    }
    void this.send(entry);
  }

  private async send(entry: readonly PendingCall<Step, Answer>[]): Promise<void> {
    try {
      const answers = await withoutContext(() => this.parts.propose(entry.flatMap(({ steps }) => steps)));
      let taken = 0;
      for (const each of entry) each.resolve(answers[(taken += each.steps.length) - 1] as Answer); // one for each step
    } catch (error) {
      for (const each of entry) each.reject(error);
    } finally {
      this.pending -= entry.length;
    }
  }
}
