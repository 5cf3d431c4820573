import { ClientCall, CONSISTENCIES, type ReadOptions } from "../../../base/call.js";
import { ConfigError, OverloadedError } from "../../../base/errors.js";
import { isPromise } from "../../../base/ports.js";
import { SlotMap } from "../../../base/slot-map.js";
import type { LogIndex } from "../../../core/entry.js";
import type { ReadOrigin, ReadOutcome } from "../../../core/turn.js";
import type { NodeContext } from "../context.js";

/** A placeholder query: the read waits for up-to-date state as usual, but does not query the state machine. */
export const NO_QUERY = Symbol.for("rxraft.noQuery");

/** The error for a read if the state machine has no `query` method. */
function missingQueryError(): ConfigError {
  const allowed = "a method; without it, the state machine answers no queries";
  return new ConfigError([{ option: "stateMachine.query", value: undefined, allowed }]);
}

/** One `read` call. */
export class PendingRead extends ClientCall<unknown> {
  readonly operation = "read";
  /** Null unless a follower has forwarded this read, and has stated its term and incarnation. */
  origin: ReadOrigin | null = null;
  isQuerying = false;

  constructor(
    readonly query: unknown,
    public consistency: NonNullable<ReadOptions["consistency"]>,
    startedAt: number,
    timeoutMs: number,
  ) {
    super(startedAt, timeoutMs);
  }

  /** Returns the state machine's answer, or its promise. */
  answerFrom(machine: Pick<NodeContext["stateMachine"], "query">): unknown {
    if (this.query === NO_QUERY) return undefined;
    if (machine.query === undefined) throw missingQueryError();
    return machine.query(this.query);
  }
}

/**
 * One request to the leader for the read index of several reads. The index is valid for all of them, because they all
 * began before the request was made. No read may join later: it could miss a write that ended after the leader's answer.
 * Each read keeps its own time limit and signal, and the request ends with the last of them.
 */
export class ReadIndexRequest extends PendingRead {
  private waiting: number;

  /** @param reads at least one. All are pending, and either all or none are remote. */
  constructor(readonly reads: readonly PendingRead[]) {
    const last = reads.reduce((latest, read) => (read.deadline > latest.deadline ? read : latest));
    super(NO_QUERY, "linearizable", last.startedAt, last.timeoutMs);
    this.isRemote = last.isRemote;
    this.waiting = reads.length;
  }

  /** Called when one of the reads has ended. */
  leave(): void {
    this.waiting -= 1;
    if (this.waiting === 0) this.resolve(undefined);
  }

  override reject(error: unknown): void {
    for (const read of this.reads) read.reject(error);
  }
}

/** A read that the core has refused, and its id in the table. */
interface RefusedRead {
  readonly id: number;
  readonly read: PendingRead;
}

/**
 * The pending reads of this node. A linearizable or lease read asks the core for its read index (thesis §6.4), waits
 * until the state machine has applied the log through that index, then queries the state machine.
 */
export class ReadTable {
  /**
   * The latest start time among the linearizable and lease reads that this node has answered, in monotonic ms;
   * -Infinity if there are none. The applied state includes every write that was acknowledged before this time.
   */
  freshAt = -Infinity;
  private readonly pending = new SlotMap<PendingRead>();
  /** Reads that have their read index, and wait until the log is applied through this index. */
  private confirmed: { readonly index: LogIndex; readonly read: PendingRead }[] = [];

  constructor(private readonly node: Pick<NodeContext, "core" | "limits" | "loop" | "stateMachine">) {}

  /** Starts a `linearizable` or `lease` read, or rejects it if `maxPendingReads` reads are already pending. */
  add(read: PendingRead): void {
    const limit = this.node.limits.maxPendingReads;
    if (this.pending.size >= limit) return read.reject(new OverloadedError("maxPendingReads", limit));
    const input = { type: "read", id: this.track(read), lease: read.consistency === "lease" } as const;
    this.node.loop.enqueue(read.origin === null ? input : { origin: read.origin, ...input });
  }

  /** Answers a read from the state that this node has applied so far. */
  serveStale(read: PendingRead): void {
    this.serve([read]);
    if (!read.isDone) this.track(read);
  }

  /**
   * Processes the core's decisions about reads. Returns requests for the reads that the core refused because this node
   * does not lead: one for this node's own reads, and one for those of other nodes.
   */
  settle(outcomes: readonly ReadOutcome[]): readonly ReadIndexRequest[] {
    const own: RefusedRead[] = [];
    const remote: RefusedRead[] = [];
    for (const { id, index, refusal } of outcomes) {
      const read = this.pending.get(id);
      if (read === undefined) continue; // the read has timed out or was aborted
      if (refusal !== null) {
        (read.isRemote ? remote : own).push({ id, read });
      } else if (read.isRemote) {
        read.resolve(index); // the node that forwarded this read queries its own state machine
      } else {
        this.confirmed.push({ index, read });
      }
    }
    const requests = [own, remote].filter(({ length }) => length > 0).map((refused) => this.requestFor(refused));
    this.serveConfirmed();
    return requests;
  }

  /** Continues the reads of a request, after the leader has sent the read index. */
  resume(request: ReadIndexRequest, index: LogIndex): void {
    request.resolve(undefined);
    for (const read of request.reads) if (!read.isDone) this.confirmed.push({ index, read });
    if (index <= this.node.core.appliedIndex) this.serveConfirmed();
  }

  /** Rejects the reads in `confirmed` that began before the time `startedBefore`; by default, all of them. */
  rejectConfirmed(errorOf: () => Error, startedBefore = Infinity): void {
    let error: Error | undefined;
    for (const { read } of this.confirmed) if (read.startedAt < startedBefore) read.reject((error ??= errorOf()));
    this.forgetDone();
  }

  /** Answers each read whose index has been applied. Answers none while a snapshot is being restored. */
  serveConfirmed(): void {
    const { restoring, appliedIndex } = this.node.core;
    if (this.confirmed.length === 0 || restoring !== null) return;
    const ready = this.confirmed.filter(({ index, read }) => index <= appliedIndex && !read.isDone);
    this.confirmed = this.confirmed.filter(({ index, read }) => index > appliedIndex && !read.isDone);
    this.serve(ready.map(({ read }) => read));
  }

  /** Removes reads that timed out or were aborted before their read index was applied. */
  forgetDone(): void {
    this.confirmed = this.confirmed.filter(({ read }) => !read.isDone);
  }

  /** All pending reads. */
  values(): PendingRead[] {
    return this.pending.values();
  }

  private track(read: PendingRead): number {
    const id = this.pending.add(read);
    read.whenDone(() => this.pending.delete(id));
    return id;
  }

  private requestFor(refused: readonly RefusedRead[]): ReadIndexRequest {
    const request = new ReadIndexRequest(refused.map(({ read }) => read));
    for (const { id, read } of refused)
      read.whenDone(() => {
        this.pending.delete(id);
        request.leave();
      });
    return request;
  }

  private serve(reads: readonly PendingRead[]): void {
    const counts = { linearizable: 0, lease: 0, stale: 0 };
    for (const read of reads) {
      counts[read.consistency] += 1;
      if (read.consistency !== "stale") this.freshAt = Math.max(this.freshAt, read.startedAt);
      this.answer(read);
    }
    for (const mode of CONSISTENCIES) {
      const count = counts[mode];
      if (count > 0) this.node.loop.report({ type: "ReadServed", term: this.node.core.term, mode, count });
    }
  }

  private answer(read: PendingRead): void {
    try {
      const answer = read.answerFrom(this.node.stateMachine);
      if (!isPromise(answer)) return read.resolve(answer);
      read.isQuerying = true;
      answer.then(
        (value) => read.resolve(value),
        (error: unknown) => read.reject(error),
      );
    } catch (error) {
      read.reject(error);
    }
  }
}
