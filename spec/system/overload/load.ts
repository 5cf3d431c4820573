import { OverloadedError } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { type BusyCluster, CAPACITY, type Write } from "./busy-cluster.js";

export interface Call {
  readonly id: number;
  readonly startedAt: number;
  readonly endedAt: number;
  /** "ok", or the name of the error. */
  readonly outcome: string;
  readonly error?: unknown;
}

/** Makes calls, and records how they end. Its times count from its creation. */
export class Load {
  readonly calls: Call[] = [];
  private readonly origin: number;
  private nextId = 0;

  constructor(private readonly cluster: BusyCluster) {
    this.origin = cluster.clock.now();
  }

  get now(): number {
    return this.cluster.clock.now() - this.origin;
  }

  async call(write: Write, options?: Parameters<Write>[1], id = this.nextId++): Promise<Call> {
    const startedAt = this.now;
    const end = await write(id, options).then(
      () => ({ outcome: "ok" }),
      (error: unknown) => ({ outcome: (error as Error).name, error }),
    );
    const call = { id, startedAt, endedAt: this.now, ...end };
    this.calls.push(call);
    return call;
  }

  /** Begins writes at a multiple of the capacity, whether or not earlier ones have ended. Resolves when the last has begun. */
  async offer(writers: readonly Write[], factor: number, ms: number, options?: Parameters<Write>[1]): Promise<void> {
    for (let count = 0; count < (factor * CAPACITY * ms) / 1_000; count += 1) {
      void this.call(defined(writers[count % writers.length]), options);
      await this.cluster.sleep(1_000 / CAPACITY / factor);
    }
  }

  /** So many callers each await one write after the other that a write takes `waitMs`. */
  async loop(writers: readonly Write[], waitMs: number, ms: number, options?: Parameters<Write>[1]): Promise<void> {
    const end = this.now + ms;
    const keepCalling = async (_: unknown, caller: number): Promise<void> => {
      while (this.now < end) {
        const { error } = await this.call(defined(writers[caller % writers.length]), options);
        // Other errors may come at once, so that no time would ever pass.
        if (error !== undefined && !isShed(error)) await this.cluster.sleep(100);
      }
    };
    await Promise.all(Array.from({ length: (CAPACITY * waitMs) / 1_000 }, keepCalling));
  }

  burst(write: Write, count: number, options?: Parameters<Write>[1]): Promise<Call[]> {
    return Promise.all(Array.from({ length: count }, () => this.call(write, options)));
  }

  endedBetween(fromMs: number, toMs: number): Call[] {
    return this.calls.filter(({ endedAt }) => endedAt >= fromMs && endedAt < toMs);
  }
}

export function outcomesOf(calls: readonly Call[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const { outcome } of calls) counts[outcome] = (counts[outcome] ?? 0) + 1;
  return counts;
}

export function longestMs(calls: readonly Call[]): number {
  return calls.reduce((longest, { startedAt, endedAt }) => Math.max(longest, endedAt - startedAt), 0);
}

export function isShed(error: unknown): error is OverloadedError {
  return error instanceof OverloadedError && error.retryAfterMs !== undefined;
}
