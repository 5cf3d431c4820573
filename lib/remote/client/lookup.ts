import { Interruption } from "../../base/call.js";
import { messageOf } from "../../base/errors.js";
import type { CallSignal } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import { CallerError } from "./link-errors.js";
import { clientClock } from "./page.js";
import { LOOKUP_MS, RESERVED_LOOKUPS, RESERVED_MS, RESERVED_SHARE } from "./tuning.js";

/**
 * Calls the function `token` or `headers`. While it has not answered, it may be refreshing a token, and a second refresh
 * can end the login. So other calls wait. Then each asks for itself, because the answer may depend on the async context.
 *
 * If a lookup fails or hangs, one of the waiting calls asks next, and the rest waits for that. A call whose time runs
 * short asks early.
 */
export class Lookup {
  /** Aborts when the lookup that others wait for has settled, with the reason true if it has answered. */
  #pending: Interruption | undefined;
  #pendingUntil = 0;
  /** How long the latest answer has taken. */
  #tookMs = 0;
  /** True if the latest answer was a promise. */
  #isAsync = false;

  constructor(
    private readonly option: string,
    private readonly value: unknown,
  ) {}

  /**
   * @param leftMs the caller's time.
   * @param signals end the call. Others still wait for a refresh that it has begun.
   * @throws {CallerError}
   */
  async current(leftMs: number, signals: readonly (CallSignal | undefined)[]): Promise<unknown> {
    if (typeof this.value !== "function") return this.value;
    const ask = this.value as () => unknown;
    const spareMs = Math.min(leftMs - RESERVED_MS, (1 - RESERVED_SHARE) * leftMs); // `leftMs` may be Infinity
    const until = clientClock.now() + spareMs - RESERVED_LOOKUPS * this.#tookMs;
    try {
      let other: Interruption | undefined;
      while (!other?.reason && (other = this.#awaited) && clientClock.now() < until) {
        await pause(Math.min(until, this.#pendingUntil) - clientClock.now(), clientClock, other, ...signals);
        for (const signal of signals) signal?.throwIfAborted();
      }
      const startedAt = clientClock.now();
      let answer = ask();
      if (this.#noteAsync(answer)) {
        const own = new Interruption();
        const first = Promise.resolve(answer);
        const answers = [first];
        // The refresh that this call could not wait for may still end before its own.
        if (other?.aborted === false)
          answers.push(pause(Infinity, clientClock, other, own).then(() => (other?.reason ? ask() : first)));
        if (!this.#awaited) [this.#pending, this.#pendingUntil] = [own, startedAt + LOOKUP_MS];
        const earliest = Promise.race(answers);
        earliest.then(
          () => own.abort(true),
          () => own.abort(false),
        );
        await pause(LOOKUP_MS, clientClock, own, ...signals);
        if (!own.aborted) throw new Error(`no answer within ${LOOKUP_MS} ms`);
        answer = await earliest;
      }
      this.#tookMs = clientClock.now() - startedAt;
      return answer;
    } catch (cause) {
      throw new CallerError(`the function \`${this.option}\` has failed: ${messageOf(cause)}`, { cause });
    }
  }

  /** Returns the answer at once, or else undefined. It spares a function that is asynchronous, which may refresh a token. */
  peek(): unknown {
    if (typeof this.value !== "function") return this.value;
    if (this.#isAsync) return undefined;
    const answer = (this.value as () => unknown)();
    if (!this.#noteAsync(answer)) return answer;
    Promise.resolve(answer).catch(() => undefined); // the next call asks again, and reports a failure that lasts
    return undefined;
  }

  #noteAsync(answer: unknown): boolean {
    return (this.#isAsync = typeof (answer as Partial<PromiseLike<unknown>> | null)?.then === "function");
  }

  get #awaited(): Interruption | undefined {
    return this.#pending?.aborted || clientClock.now() >= this.#pendingUntil ? undefined : this.#pending;
  }
}
