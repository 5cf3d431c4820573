import { bindContext, withoutContext } from "../../base/async-context.js";
import { TimeoutError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import { Queue } from "../../core/queue.js";

/** The share of the thread that views and queries may take. */
const SHARE = 1 / 3;
/** After a quiet time, this much work needs no rest. */
const MAX_CREDIT_MS = 150;
/** The thread is free for other work after this long. */
const SLICE_MS = 4;
/** A user's cost halves in this time. */
const HALF_LIFE_MS = 1_000;
/** Users who have cost less simply take turns. */
const CHEAP_MS = 2;
/** They may also go on this long while the costly ones wait for their rest to end. */
const CHEAP_CREDIT_MS = 1_000;

/**
 * Runs the views and queries of clients so that they starve neither the member nor each other. The user who has cost
 * least goes first. Its callers bound the number of waiting jobs.
 */
export class FairScheduler {
  private readonly waiting = new Map<string, Queue<() => void>>();
  private readonly costs = new Map<string, number>();
  private creditMs = MAX_CREDIT_MS;
  private creditedAt = 0;
  private halvedAt = 0;
  /** The work since the thread was last free. */
  private sliceMs = 0;
  private planned: { readonly at: number; readonly cancel: () => void } | null = null;

  constructor(private readonly clock: Clock) {}

  /** Runs the job now, if nobody waits and there is time. @param job must not throw. */
  run(user: string, job: () => void): void {
    if (this.waiting.size === 0 && this.hasTime(user)) return this.carryOut(user, job);
    this.add(user, job);
  }

  /** Like `run`, but never at once, so that jobs that are added together run in the order of their users' costs. */
  add(user: string, job: () => void): void {
    const jobs = this.waiting.get(user) ?? new Queue();
    this.waiting.set(user, jobs);
    jobs.push(job);
    this.plan(user);
  }

  /** Like `run`, for work with a result. It keeps its async context. @throws {TimeoutError} if its turn comes too late. */
  result<T>(user: string, { operation, deadline, timeoutMs }: Limits, work: () => T): Promise<T> {
    const inTime = bindContext((): T => {
      if (this.clock.now() <= deadline) return work();
      throw new TimeoutError(operation, timeoutMs, { diagnosis: "the member is busy with views and queries" });
    });
    return new Promise((resolve) => this.run(user, () => resolve(new Promise<T>((done) => done(inTime())))));
  }

  private plan(user: string): void {
    const at = this.clock.now() + Math.max(0, Math.ceil(-this.creditOf(user) / SHARE));
    if (at >= (this.planned?.at ?? Infinity)) return;
    this.planned?.cancel();
    this.planned = { at, cancel: this.clock.schedule(at - this.clock.now(), () => this.resume()) };
  }

  private resume(): void {
    this.planned = null;
    this.sliceMs = 0;
    while (this.waiting.size > 0) {
      const user = this.nextUser();
      if (!this.hasTime(user)) return this.plan(user);
      const jobs = this.waiting.get(user) as Queue<() => void>;
      const job = jobs.shift() as () => void;
      this.waiting.delete(user);
      if (jobs.length > 0) this.waiting.set(user, jobs);
      this.carryOut(user, job);
    }
  }

  private hasTime(user: string): boolean {
    return this.creditOf(user) >= 0 && this.sliceMs < SLICE_MS;
  }

  private creditOf(user: string): number {
    const now = this.clock.now();
    this.creditMs = Math.min(MAX_CREDIT_MS, this.creditMs + SHARE * (now - this.creditedAt));
    this.creditedAt = now;
    if (now - this.halvedAt >= HALF_LIFE_MS) this.forgetCosts(now);
    return this.creditMs + ((this.costs.get(user) ?? 0) < CHEAP_MS ? CHEAP_CREDIT_MS : 0);
  }

  private nextUser(): string {
    let [cheapest, leastMs] = ["", Infinity];
    for (const user of this.waiting.keys()) {
      const ms = this.costs.get(user) ?? 0;
      if (ms < CHEAP_MS) return user;
      if (ms < leastMs) [cheapest, leastMs] = [user, ms];
    }
    return cheapest;
  }

  private carryOut(user: string, job: () => void): void {
    const startedAt = this.clock.now();
    withoutContext(job);
    const ms = this.clock.now() - startedAt;
    this.creditMs -= ms;
    this.sliceMs += ms;
    if (ms > 0) this.costs.set(user, (this.costs.get(user) ?? 0) + ms);
  }

  private forgetCosts(now: number): void {
    const factor = 0.5 ** ((now - this.halvedAt) / HALF_LIFE_MS);
    this.halvedAt = now;
    for (const [user, ms] of this.costs)
      if (ms * factor < CHEAP_MS / 2) this.costs.delete(user);
      else this.costs.set(user, ms * factor);
  }
}
