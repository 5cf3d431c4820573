import { OverloadedError } from "../base/errors.js";
import type { Clock } from "../base/ports.js";
import { type ClaimState, MAX_CLAIMS } from "./claim.js";
import type { LockStep } from "./lock-table.js";

/** A member writes at most one entry of renewals in this time. In a batch of 100, a renewal costs a thirtieth. */
const MERGE_MS = 50;
const MAX_ENTRY_BYTES = 64 << 10;
const MAX_PENDING_STEPS = 2 * MAX_CLAIMS.all;

interface PendingStep {
  /** They share an entry. The caller gets the state after the last one. */
  readonly steps: readonly LockStep[];
  resolve(state: ClaimState): void;
  reject(error: unknown): void;
}

/** Merges the steps of a member's callers into few entries, in the order of the calls. */
export class LockEntries {
  private waiting: PendingStep[] = [];
  /** The steps that wait or are proposed. */
  private pending = 0;
  private due: { readonly isUrgent: boolean; cancel(): void } | null = null;
  private flushedAt = -Infinity;

  constructor(
    private readonly propose: (steps: readonly LockStep[]) => Promise<readonly ClaimState[]>,
    private readonly clock: Clock,
    private readonly maxCommandBytes: number,
  ) {}

  /** @param isUrgent false for a renewal, which may wait for others. */
  add(steps: readonly LockStep[], isUrgent: boolean): Promise<ClaimState> {
    if (this.pending >= MAX_PENDING_STEPS)
      return Promise.reject(new OverloadedError("calls for locks", MAX_PENDING_STEPS, "retry later"));
    this.pending += 1;
    const delayMs = isUrgent ? 0 : this.flushedAt + MERGE_MS - this.clock.now();
    if (delayMs <= 0 && this.due?.isUrgent !== true) {
      this.due?.cancel();
      this.due = { isUrgent: true, cancel: () => undefined };
      void Promise.resolve().then(() => this.flush());
    }
    this.due ??= { isUrgent: false, cancel: this.clock.schedule(delayMs, () => this.flush()) };
    return new Promise((resolve, reject) => this.waiting.push({ steps, resolve, reject }));
  }

  private flush(): void {
    const { waiting } = this;
    this.waiting = [];
    this.due = null;
    this.flushedAt = this.clock.now();
    const maxBytes = Math.min(MAX_ENTRY_BYTES, this.maxCommandBytes);
    let entry: PendingStep[] = [];
    let bytes = 0;
    for (const each of waiting) {
      bytes += bytesOf(each);
      if (bytes > maxBytes && entry.length > 0) {
        void this.send(entry);
        [entry, bytes] = [[], bytesOf(each)];
      }
      entry.push(each);
    }
    void this.send(entry);
  }

  private async send(entry: readonly PendingStep[]): Promise<void> {
    try {
      const states = await this.propose(entry.flatMap(({ steps }) => steps));
      let taken = 0;
      for (const each of entry) each.resolve(states[(taken += each.steps.length) - 1] as ClaimState); // one for each step
    } catch (error) {
      for (const each of entry) each.reject(error);
    } finally {
      this.pending -= entry.length;
    }
  }
}

/** At least the length of the encoded steps, and of the command around them. */
function bytesOf({ steps }: PendingStep): number {
  let bytes = 0;
  for (const step of steps) {
    const { user = "", owner = "" } = step as { readonly user?: string; readonly owner?: string };
    bytes += 128 + step.id.length + 3 * (step.name.length + user.length + owner.length);
  }
  return bytes;
}
