import { Interruption } from "../../base/call.js";
import { CommandTooLargeError } from "../../base/errors.js";
import type { CallSignal, Clock } from "../../base/ports.js";
import { type Answer, type Call, type Identity, MAX_BATCH } from "../member/protocol.js";
import { clientClock } from "./page.js";
import type { Pipeline } from "./pipeline.js";
import { CALL_BYTES, MAX_BATCH_BYTES, QUERY_BYTES, QUERY_FACTOR, SLOW_MS } from "./tuning.js";

export interface WaitingCall {
  readonly call: Call;
  readonly signal: CallSignal;
  readonly onLife: (() => void) | undefined;
  readonly identity: Identity | undefined;
  resolve(answer: Answer): void;
  reject(error: unknown): void;
}

/** The calls that wait for each other: the actions of one session, or other calls with equal credentials. */
interface Queue {
  readonly key: unknown;
  waiting: Set<WaitingCall>;
  requests: number;
  requestedAt: number;
  isDue: boolean;
}

/** Makes one request. Only a batch of queries may get fewer answers than it has calls. */
export type Send = (
  calls: readonly Call[],
  signal: CallSignal,
  onLife: () => void,
  identity?: Identity,
) => Promise<readonly Answer[]>;

/** A browser has no `setImmediate`, and slows down the timers of hidden pages. */
const BATCH_CLOCK: BatchClock = {
  now: () => clientClock.now(),
  yield: (callback) => (typeof setImmediate === "function" ? setImmediate : queueMicrotask)(callback),
};

/** A lone read must not wait for a round of the event loop. */
export const READ_CLOCK: BatchClock = { ...BATCH_CLOCK, yield: (callback) => void Promise.resolve().then(callback) };

export type BatchClock = Pick<Clock, "now" | "yield">;

/**
 * Sends calls in batches: those that are made together, and those that have waited for an earlier request. Only calls
 * with equal credentials share a request, and users don't wait for each other.
 */
export class Batcher {
  maxCalls = MAX_BATCH;
  /** Only those with a call. */
  readonly #queues = new Map<unknown, Queue>();

  constructor(
    private readonly maxRequests: number,
    private readonly send: Send,
    /** After this time without a request, one more than `maxRequests` may begin. */
    private readonly slowMs = maxRequests > 1 ? SLOW_MS : Infinity,
    private readonly clock = BATCH_CLOCK,
    /** Required for actions, because those of one session may have different credentials. */
    private readonly pipeline?: Pipeline,
  ) {}

  /** A call whose signal has aborted may never settle. @param onLife see `Link.call`. */
  add(call: Call, signal: CallSignal, onLife?: () => void, identity?: Identity): Promise<Answer> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) return reject(signal.reason as Error);
      const key = call.type === "dispatch" ? call.secret : identity?.bearer;
      let queue = this.#queues.get(key);
      if (queue === undefined)
        this.#queues.set(key, (queue = { key, waiting: new Set(), requests: 0, requestedAt: 0, isDue: false }));
      const waiting = { call, signal, onLife, identity, resolve, reject };
      queue.waiting.add(waiting);
      signal.addEventListener("abort", () => queue.waiting.delete(waiting));
      this.#flushSoon(queue);
    });
  }

  /** Callers that an answer has woken make their next calls after different numbers of microtasks, so wait for them all. */
  #flushSoon(queue: Queue): void {
    if (queue.isDue) return;
    queue.isDue = true;
    this.clock.yield(() => {
      queue.isDue = false;
      while (queue.waiting.size > 0 && this.#mayRequest(queue)) {
        queue.requestedAt = this.clock.now();
        void this.#request(queue, this.#take(queue));
      }
      if (queue.requests === 0) this.#queues.delete(queue.key);
    });
  }

  /** A slow claim goes on beside its next attempt, and must not hold that up. */
  #mayRequest(queue: Queue): boolean {
    return queue.requests < this.maxRequests || this.clock.now() - queue.requestedAt >= this.slowMs;
  }

  #take(queue: Queue): WaitingCall[] {
    const batch: WaitingCall[] = [];
    let bytes = 0;
    for (const waiting of queue.waiting) {
      bytes += CALL_BYTES + bytesOf(waiting.call);
      if (batch.length > 0 && (batch.length >= this.maxCalls || bytes > MAX_BATCH_BYTES)) break;
      batch.push(waiting);
      queue.waiting.delete(waiting);
    }
    // Once a set is in V8's old generation, what passes through it is kept until the next full collection.
    if (queue.waiting.size === 0) queue.waiting = new Set();
    return batch;
  }

  async #request(queue: Queue, batch: readonly WaitingCall[]): Promise<void> {
    const onLife = (): void => {
      for (const calls of [batch, queue.waiting]) for (const waiting of calls) waiting.onLife?.();
    };
    const deliver = (calls: readonly WaitingCall[]): Promise<void> => {
      const request = new Interruption();
      let left = calls.length;
      for (const { signal } of calls) signal.addEventListener("abort", () => --left === 0 && request.abort(null));
      return this.#deliver(calls, request, onLife);
    };
    queue.requests += 1;
    const isMixed = batch.some(({ identity }) => identity?.bearer !== batch[0]?.identity?.bearer);
    await (isMixed ? (this.pipeline as Pipeline).send(batch, deliver) : deliver(batch));
    queue.requests -= 1;
    if (queue.waiting.size > 0) this.#flushSoon(queue);
    else if (queue.requests === 0 && !queue.isDue) this.#queues.delete(queue.key);
  }

  /** A proxy or a body parser may refuse a batch for its size, although it would take each of the calls. */
  async #deliver(batch: readonly WaitingCall[], signal: CallSignal, onLife: () => void): Promise<void> {
    // A request for several calls has the tracing headers of the last, and the async context of none.
    const identity = batch.at(-1)?.identity;
    try {
      const answers = await this.send(
        batch.map(({ call }) => call),
        signal,
        onLife,
        identity && batch.length > 1 ? { ...identity, context: null } : identity,
      );
      if (answers.some((answer) => "value" in answer)) onLife();
      batch.forEach((waiting, i) => waiting.resolve(answers[i] as Answer));
    } catch (error) {
      if (error instanceof CommandTooLargeError && batch.length > 1) {
        await this.#deliver(batch.slice(0, batch.length >> 1), signal, onLife);
        await this.#deliver(batch.slice(batch.length >> 1), signal, onLife);
      } else for (const waiting of batch) waiting.reject(error);
    }
  }
}

function bytesOf(call: Call): number {
  if (call.type === "dispatch") return call.action.length;
  return call.type === "query" ? QUERY_BYTES + QUERY_FACTOR * (call.argument.length + 3 * call.name.length) : 0;
}
