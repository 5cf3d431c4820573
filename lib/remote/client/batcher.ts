import { Interruption } from "../../base/call.js";
import { CommandTooLargeError } from "../../base/errors.js";
import type { CallSignal, Clock } from "../../base/ports.js";
import { type Answer, type Call, MAX_BATCH } from "../member/protocol.js";
import { clientClock } from "./page.js";

/** Stays below the 1 MiB that nginx and Fastify take by default, also in base64. A larger action travels alone. */
const MAX_BATCH_BYTES = 512 << 10;
/** More than the fields of a usual call. */
const CALL_BYTES = 1 << 10;
/** A member takes 192 KiB of queries, as decoded. Their bytes count for more, so that a full batch stays below that. */
const QUERY_BYTES = 2 << 10;
const QUERY_FACTOR = 8;
/** The earliest second attempt at a claim. */
const SLOW_MS = 200;

interface WaitingCall {
  readonly call: Call;
  readonly signal: CallSignal;
  readonly onLife: (() => void) | undefined;
  resolve(answer: Answer): void;
  reject(error: unknown): void;
}

/** Makes one request. Only a batch of queries may get fewer answers than it has calls. */
export type Send = (calls: readonly Call[], signal: CallSignal, onLife?: () => void) => Promise<readonly Answer[]>;

/** A browser has no `setImmediate`, and slows down the timers of hidden pages. */
const BATCH_CLOCK: BatchClock = {
  now: () => clientClock.now(),
  yield: (callback) => (typeof setImmediate === "function" ? setImmediate : queueMicrotask)(callback),
};

export type BatchClock = Pick<Clock, "now" | "yield">;

/** Sends calls in batches: those that are made together, and those that have waited for an earlier request. */
export class Batcher {
  private waiting = new Set<WaitingCall>();
  private requests = 0;
  private requestedAt = 0;
  private isDue = false;

  constructor(
    private readonly maxRequests: number,
    private readonly send: (calls: readonly Call[], signal: CallSignal, onLife: () => void) => ReturnType<Send>,
    /** After this time without a request, one more than `maxRequests` may begin. */
    private readonly slowMs = SLOW_MS,
    private readonly clock = BATCH_CLOCK,
  ) {}

  /** A call whose signal has aborted may never settle. @param onLife see `Link.call`. */
  add(call: Call, signal: CallSignal, onLife?: () => void): Promise<Answer> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) return reject(signal.reason as Error);
      const waiting = { call, signal, onLife, resolve, reject };
      this.waiting.add(waiting);
      signal.addEventListener("abort", () => this.waiting.delete(waiting));
      this.flushSoon();
    });
  }

  /** Callers that an answer has woken make their next calls after different numbers of microtasks, so wait for them all. */
  private flushSoon(): void {
    if (this.isDue) return;
    this.isDue = true;
    this.clock.yield(() => {
      this.isDue = false;
      while (this.waiting.size > 0 && this.mayRequest()) {
        this.requestedAt = this.clock.now();
        void this.request(this.take());
      }
    });
  }

  /** A slow claim goes on beside its next attempt, and must not hold that up. A single request keeps an order. */
  private mayRequest(): boolean {
    const { requests, maxRequests } = this;
    return requests < maxRequests || (maxRequests > 1 && this.clock.now() - this.requestedAt >= this.slowMs);
  }

  private take(): WaitingCall[] {
    const batch: WaitingCall[] = [];
    let bytes = 0;
    for (const waiting of this.waiting) {
      bytes += CALL_BYTES + bytesOf(waiting.call);
      if (batch.length === MAX_BATCH || (batch.length > 0 && bytes > MAX_BATCH_BYTES)) break;
      batch.push(waiting);
      this.waiting.delete(waiting);
    }
    // Once a set is in V8's old generation, what passes through it is kept until the next full collection.
    if (this.waiting.size === 0) this.waiting = new Set();
    return batch;
  }

  private async request(batch: readonly WaitingCall[]): Promise<void> {
    const request = new Interruption();
    let left = batch.length;
    for (const { signal } of batch) signal.addEventListener("abort", () => --left === 0 && request.abort(null));
    this.requests += 1;
    await this.deliver(batch, request, () => {
      for (const calls of [batch, this.waiting]) for (const { onLife } of calls) onLife?.();
    });
    this.requests -= 1;
    if (this.waiting.size > 0) this.flushSoon();
  }

  /** A proxy or a body parser may refuse a batch for its size, although it would take each of the calls. */
  private async deliver(batch: readonly WaitingCall[], signal: CallSignal, onLife: () => void): Promise<void> {
    try {
      const answers = await this.send(
        batch.map(({ call }) => call),
        signal,
        onLife,
      );
      if (answers.some((answer) => "value" in answer)) onLife();
      batch.forEach((waiting, i) => waiting.resolve(answers[i] as Answer));
    } catch (error) {
      if (error instanceof CommandTooLargeError && batch.length > 1) {
        await this.deliver(batch.slice(0, batch.length >> 1), signal, onLife);
        await this.deliver(batch.slice(batch.length >> 1), signal, onLife);
      } else for (const waiting of batch) waiting.reject(error);
    }
  }
}

function bytesOf(call: Call): number {
  if (call.type === "dispatch") return call.action.length;
  return call.type === "query" ? QUERY_BYTES + QUERY_FACTOR * (call.argument.length + 3 * call.name.length) : 0;
}
