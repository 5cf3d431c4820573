import { type Applied, Deadlines, listen } from "../../base/call.js";
import { OverloadedError, ProposalIndeterminateError, TimeoutError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import { MIN_PENDING_UPKEEP } from "../../base/caller-limit.js";
import { invariant } from "../../core/invariant.js";
import { PendingBytes } from "../../store/pending-bytes.js";
import type { NumberedCommand } from "../../store/sessions/session-command.js";
import type { Trial, Tried } from "./trial/trial.js";

/** A call, a due timer or a migration. */
export interface WorkItem {
  /** Items of one name run the same code, so they may be equally slow. The program bounds the number of names. */
  readonly name: string;
  /** The session's command, whose `command` the trial replaces. */
  readonly envelope: NumberedCommand<unknown> | { readonly type: "plain" };
  readonly limits: Limits;
  /** After this time, an entry that has not reached the log counts as lost. Default: the whole time limit. */
  readonly attemptMs?: number;
  /** See `AttemptOptions`. Migrations, timers and wills have no caller. */
  readonly callerLimitMs?: number | undefined;
  /** See `AttemptOptions`. */
  readonly isUpkeep: boolean;
  readonly traceparent: string | null;
  readonly bytes: number;
  /** True for a migration, which must begin its trial. */
  readonly isAlone?: boolean;
  /** Returns null if nothing is left to do. @param kept what an earlier attempt at this call has given on the same state. */
  run(trial: Trial, kept?: Tried): Tried | null;
  /** Called when the item ends with an error. Its promise may have rejected earlier, while it kept its place. */
  onFailure?(error: unknown): void;
}

export interface Pending {
  readonly item: WorkItem;
  /** Its place in the order of arrival. */
  readonly number: number;
  /** True if the item must not be tried on entries that are not applied yet, because it may end without an entry. */
  needsAppliedState: boolean;
  resolve(applied: Applied<unknown> | null): void;
  reject(error: unknown): void;
}

interface QueueParts {
  readonly maxPendingProposals: number;
  readonly maxPendingBytes: number;
  readonly clock: Clock;
  /** True if the member has been working through its items since that time. */
  readonly isBusySince: (time: number) => boolean;
  readonly diagnose: () => string;
}

/** How long an item outlasts its time limit, if it keeps its place. */
const LINGER_MS = 10_000;

interface Limit {
  deadline: number;
  /** Ends the caller's wait, but not the item. Null once it has. */
  release: ((error: Error) => void) | null;
}

/**
 * The items that wait for a round, and the time limits of all items.
 *
 * A call waits for the time limit of its whole call, and is then dropped without an effect. A timer or a will that
 * merely waits behind others keeps its place for longer, because its next attempt would line up behind later calls.
 */
export class WorkQueue {
  private waiting = new Set<Pending>();
  /** Also of the items in a round. */
  private readonly limits = new Map<Pending, Limit>();
  private readonly counts = { calls: 0, upkeep: 0 };
  private readonly bytes: PendingBytes;
  private readonly deadlines: Deadlines;
  private added = 0;

  constructor(private readonly parts: QueueParts) {
    this.bytes = new PendingBytes(parts.maxPendingBytes);
    this.deadlines = new Deadlines(parts.clock, (now) => this.expire(now));
  }

  get first(): Pending | undefined {
    return this.waiting.values().next().value;
  }

  add(item: WorkItem): Promise<Applied<unknown> | null> {
    return new Promise((resolve, reject) => {
      const { maxPendingProposals } = this.parts;
      const type = item.isUpkeep ? "upkeep" : "calls";
      const limit = item.isUpkeep ? Math.max(maxPendingProposals, MIN_PENDING_UPKEEP) : maxPendingProposals;
      if (this.counts[type] >= limit) throw new OverloadedError("maxPendingProposals", limit);
      const { signal, deadline } = item.limits;
      signal?.throwIfAborted();
      this.bytes.add(item.bytes);
      this.counts[type] += 1;
      const stopListening = listen(signal, () => this.waiting.has(pending) && pending.reject(signal?.reason));
      const ending =
        <T>(settle: (value: T) => void) =>
        (value: T): void => {
          stopListening();
          this.waiting.delete(pending);
          if (this.limits.delete(pending)) {
            this.bytes.remove(item.bytes);
            this.counts[type] -= 1;
          }
          settle(value);
        };
      const needsAppliedState = item.envelope.type === "plain";
      const pending: Pending = {
        item,
        number: (this.added += 1),
        needsAppliedState,
        resolve: ending(resolve),
        reject: ending((error) => {
          item.onFailure?.(error);
          reject(error as Error);
        }),
      };
      this.waiting.add(pending);
      this.limits.set(pending, { deadline, release: reject });
      this.deadlines.watch(deadline);
    });
  }

  /** From now on, the caller must settle the item, or put it back. */
  take(pending: Pending): void {
    this.waiting.delete(pending);
  }

  /** They keep their place before all later items. */
  putBack(items: readonly Pending[]): void {
    if (items.length === 0) return;
    invariant(!items.some((each) => this.waiting.has(each)), () => "a work item was both in a round and in the queue");
    this.waiting = new Set([...items, ...this.waiting].sort((a, b) => a.number - b.number));
    for (const pending of items) {
      const { signal } = pending.item.limits;
      if (signal?.aborted === true) pending.reject(signal.reason);
    }
    this.deadlines.watch(this.expire(this.parts.clock.now()));
  }

  /** @param proposed the items whose entries are under way. They are left out, because they may still take effect. */
  rejectAll(error: unknown, proposed: ReadonlySet<Pending>): void {
    for (const pending of this.limits.keys()) if (!proposed.has(pending)) pending.reject(error);
  }

  close(): void {
    this.deadlines.close();
  }

  /** Returns the next deadline. */
  private expire(now: number): number {
    let next = Infinity;
    let diagnosis: string | undefined;
    for (const [pending, limit] of this.limits) {
      if (now >= limit.deadline) this.timeOut(pending, limit, now, (diagnosis ??= this.parts.diagnose()));
      if (now < limit.deadline) next = Math.min(next, limit.deadline);
    }
    return next;
  }

  private timeOut(pending: Pending, limit: Limit, now: number, diagnosis: string): void {
    const { operation, deadline, timeoutMs } = pending.item.limits;
    const isWaiting = this.waiting.has(pending);
    const mayLinger = pending.item.envelope.type === "plain" && this.parts.isBusySince(deadline - timeoutMs);
    if (limit.release !== null && (!isWaiting || mayLinger)) {
      limit.release(new ProposalIndeterminateError("timeout", { diagnosis }));
      limit.release = null;
      limit.deadline = now + LINGER_MS;
    } else if (isWaiting) pending.reject(new TimeoutError(operation, timeoutMs, { diagnosis }));
  }
}
