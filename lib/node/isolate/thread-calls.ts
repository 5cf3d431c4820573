import { Deadlines, type PendingCall } from "../../base/call.js";
import {
  MembershipChangeError,
  ProposalIndeterminateError,
  StoppedError,
  TimeoutError,
  TransferError,
} from "../../base/errors.js";
import type { CallSignal, Clock } from "../../base/ports.js";
import { SlotMap } from "../../base/slot-map.js";
import { SLOW_QUERY } from "../../events/diagnosis.js";
import type { Configuration } from "../../core/configuration.js";
import type { BackendRequest } from "../engine/backend.js";
import { CommandBatch } from "../engine/calls/command-batch.js";
import type { OwnRun } from "../engine/command-runs.js";
import type { EncodedError, ErrorCodec } from "./error-codec.js";
import type { CallPart } from "./messages.js";
import type { ThreadWatch } from "./thread-watch.js";

/** A call of the application that the node's thread has not answered yet. */
export interface ThreadCall {
  readonly kind: "propose" | "read" | BackendRequest["type"];
  readonly call: PendingCall<never>;
  readonly signal: CallSignal | undefined;
  /** When this thread ends the call by itself. Infinity until it has noticed that the call is overdue or aborted. */
  giveUpAt: number;
}

/**
 * The node's thread ends a call at its deadline, because only that thread knows whether the call may still take effect,
 * and why it is late. If no answer has come this long afterwards, the thread counts as silent. The time runs from when
 * the deadline is noticed: after a block of this thread, answers may be waiting unread.
 */
const GRACE_MS = 500;

/** As in the engine: a scan of the calls waits at least 1 ms for every 1,000 calls. */
const CALLS_PER_PAUSE_MS = 1_000;

const SILENT = "the node's thread does not answer; the machine may be overloaded";

/** The calls that wait for the node's thread, by their ids. Each ends on time, even if that thread is silent. */
export class ThreadCalls {
  private readonly calls = new SlotMap<ThreadCall>();
  /** Reads that the node has allowed, and that wait for an asynchronous query of the state machine. */
  private readonly querying = new Set<PendingCall<unknown>>();
  private readonly deadlines: Deadlines;

  constructor(
    private readonly clock: Clock,
    private readonly errors: ErrorCodec,
    private readonly watch: ThreadWatch,
    private readonly abort: (id: number) => void,
    private readonly configuration: () => Configuration,
  ) {
    this.deadlines = new Deadlines(clock, (now) => this.expire(now));
  }

  /** Returns the id of the call. */
  add(kind: ThreadCall["kind"], call: PendingCall<unknown>, signal: CallSignal | undefined): number {
    const id = this.calls.add({ kind, call: call as PendingCall<never>, signal, giveUpAt: Infinity });
    this.deadlines.watch(call.deadline);
    if (signal !== undefined)
      call.watch(signal, () => {
        this.abort(id);
        // Only the node knows whether an aborted command may still take effect, so its answer gets some time.
        if (kind === "propose") this.deadlines.watch(this.clock.now() + GRACE_MS);
        else call.reject(signal.reason);
      });
    return id;
  }

  batchOf(id: number): CommandBatch {
    const batch = this.calls.get(id)?.call;
    if (batch instanceof CommandBatch) return batch;
    throw new Error(`there is no batch with id ${id}`);
  }

  /** The batch may be gone, if it has timed out while an asynchronous state machine applied the run. */
  applied(run: OwnRun<number>, results: readonly unknown[], offset: number): void {
    const batch = this.calls.get(run.batch)?.call;
    if (!(batch instanceof CommandBatch)) return;
    batch.applied(run, results, offset);
    if (batch.unanswered === 0) this.calls.delete(run.batch);
  }

  /** Removes a call, because its answer has come. */
  take(id: number): ThreadCall | undefined {
    const pending = this.calls.get(id);
    this.calls.delete(id);
    return pending;
  }

  resolve(id: number, value: unknown): void {
    this.take(id)?.call.resolve(value as never);
  }

  /**
   * Creating an error costs more than a whole call, so calls share error objects. An error may contain the abort reason
   * of the call's signal, so there is one object for each reason.
   */
  refuse(parts: readonly CallPart[], encoded: EncodedError): void {
    const byReason = new Map<unknown, unknown>();
    for (const { id, position, count } of parts) {
      const pending = this.calls.get(id);
      if (pending === undefined) continue;
      const { call } = pending;
      const reason: unknown = pending.signal?.reason;
      if (!byReason.has(reason)) byReason.set(reason, this.errors.decode(encoded, reason));
      if (call instanceof CommandBatch) call.failed(position, count, byReason.get(reason));
      else call.reject(byReason.get(reason));
      if (!(call instanceof CommandBatch && call.unanswered > 0)) this.calls.delete(id);
    }
  }

  /** Settles a read with the state machine's answer or error, unless the deadline of the read passes first. */
  answerLater(read: PendingCall<unknown>, answer: Promise<unknown>): void {
    this.querying.add(read);
    read.whenDone(() => this.querying.delete(read));
    this.deadlines.watch(read.deadline);
    answer.then(
      (value) => read.resolve(value),
      (error: unknown) => read.reject(error),
    );
  }

  /** Rejects all calls after the node's thread has ended. `fault` is null after a normal stop. */
  end(fault: Error | null): void {
    this.deadlines.close();
    const state = fault === null ? "stopped" : "failed";
    const errors: Record<ThreadCall["kind"], Error> = {
      propose:
        fault === null
          ? new ProposalIndeterminateError("stopped")
          : new ProposalIndeterminateError("fatalError", { cause: fault }),
      read: new StoppedError(state),
      snapshot: new StoppedError(state),
      upgrade: new StoppedError(state),
      found: new StoppedError(state),
      changeMembership: new MembershipChangeError(`the node ${state}`, this.configuration(), "indeterminate"),
      transfer: new TransferError("aborted", `the node ${state}`),
    };
    for (const { kind, call } of this.calls.values()) call.reject(errors[kind]);
  }

  /** Call it when the node has ended, although its thread may still be closing. No message ends these reads. */
  endQueries(fault: Error | null): void {
    for (const read of this.querying) read.reject(new StoppedError(fault === null ? "stopped" : "failed"));
  }

  private expire(now: number): number {
    let next = Infinity;
    for (const read of this.querying) {
      if (read.deadline > now) next = Math.min(next, read.deadline);
      else read.reject(new TimeoutError("read", read.timeoutMs, { diagnosis: SLOW_QUERY }));
    }
    const errors = new Map<string | CallSignal, Error>();
    for (const pending of this.calls.values()) {
      const { kind, call, signal } = pending;
      if (call.isDone) continue;
      const isAborted = signal?.aborted === true;
      if (call.deadline <= now || isAborted) pending.giveUpAt = Math.min(pending.giveUpAt, now + GRACE_MS);
      if (pending.giveUpAt > now) {
        next = Math.min(next, pending.giveUpAt === Infinity ? call.deadline : pending.giveUpAt);
        continue;
      }
      const key = isAborted ? signal : `${kind} ${call.timeoutMs}`;
      if (!errors.has(key)) errors.set(key, this.silenceError(pending));
      call.reject(errors.get(key));
    }
    if (errors.size > 0) this.watch.suspect();
    return Math.max(next, now + Math.floor(this.calls.size / CALLS_PER_PAUSE_MS));
  }

  private silenceError({ kind, call, signal }: ThreadCall): Error {
    if (signal?.aborted === true) return new ProposalIndeterminateError("aborted", { cause: signal.reason });
    if (kind === "propose") return new ProposalIndeterminateError("timeout", { diagnosis: SILENT });
    if (kind === "changeMembership") return new MembershipChangeError(SILENT, this.configuration(), "indeterminate");
    if (kind === "transfer") return new TransferError("timedOut", SILENT);
    return new TimeoutError(kind, call.timeoutMs, { diagnosis: SILENT });
  }
}
