import { type Applied, PendingCall } from "../../base/call.js";
import type { CallSignal } from "../../base/ports.js";
import type { DecodedBatch } from "../command-runs.js";
import type { BatchPart, Callers } from "./proposal.js";

/** Receives the outcome of one command: a promise's two functions, or an object that needs no promise. */
export interface Caller {
  resolve(applied: Applied<unknown>): void;
  reject(error: unknown): void;
}

/** The totals of all commands that a node's callers wait for. */
export interface PendingTotals {
  proposals: number;
  bytes: number;
}

/** Takes the place of a command that the backend has answered. */
const ANSWERED = Symbol("answered");

/**
 * The commands that the application has proposed in one go, with the same options. From here on they travel as one
 * call. Only this object knows the single callers.
 */
export class CommandBatch extends PendingCall<never> implements Callers, DecodedBatch {
  /** Each command as the trial decoding gave it, until the backend has answered it. */
  readonly commands: unknown[] = [];
  /** The total length of the encoded commands. */
  bytes = 0;
  /** How many commands the backend has yet to answer. After `reject`, it may still name them. */
  unanswered = 0;
  private payloads: Uint8Array[] = [];
  private readonly lengths: number[] = [];
  /** Null for a caller who has the outcome. */
  private readonly callers: (Caller | null)[] = [];

  constructor(
    private readonly totals: PendingTotals,
    timeoutMs: number,
    readonly signal: CallSignal | undefined,
    readonly traceparent: string | null,
  ) {
    super(0, timeoutMs);
  }

  /** `totals` must count the command already. */
  add(payload: Uint8Array, command: unknown, caller: Caller): void {
    this.payloads.push(payload);
    this.lengths.push(payload.length);
    this.commands.push(command);
    this.callers.push(caller);
    this.bytes += payload.length;
    this.unanswered += 1;
  }

  /** Returns the encoded commands, and lets go of them. */
  takePayloads(): readonly Uint8Array[] {
    const { payloads } = this;
    this.payloads = [];
    return payloads;
  }

  applied({ position, count, index, term }: BatchPart, results: readonly unknown[], offset: number): void {
    for (let at = 0; at < count; at += 1)
      this.answer(position + at)?.resolve({ index: index + at, term, value: results[offset + at] });
  }

  failed(position: number, count: number, error: unknown): void {
    for (let at = position; at < position + count; at += 1) this.answer(at)?.reject(error);
  }

  /** Rejects all callers who still wait, without an answer of the backend. */
  override reject(error: unknown): void {
    if (this.isDone) return;
    this.finish();
    for (let at = 0; at < this.callers.length; at += 1) this.takeCaller(at)?.reject(error);
  }

  /** The first answer counts. A timeout in the node's thread may cross the result on its way. */
  private answer(position: number): Caller | null {
    if (this.commands[position] === ANSWERED) return null;
    this.commands[position] = ANSWERED;
    this.unanswered -= 1;
    if (this.unanswered === 0) this.finish();
    return this.takeCaller(position);
  }

  private takeCaller(position: number): Caller | null {
    const caller = this.callers[position] ?? null;
    if (caller === null) return null;
    this.callers[position] = null;
    this.totals.proposals -= 1;
    this.totals.bytes -= this.lengths[position] ?? 0;
    return caller;
  }
}
