import { Interruption, listen } from "../../base/call.js";
import type { CallSignal, Clock } from "../../base/ports.js";
import type { Answer, Call } from "../member/protocol.js";
import { mayHedge } from "./policies.js";
import {
  FIRST_HEDGE_MS,
  HEDGE_BUDGET_BURST,
  HEDGE_BUDGET_PERIOD_MS,
  HEDGE_GROWTH,
  NEXT_HEDGE_MS,
  SUSPICION_MS,
} from "./tuning.js";

/** Sends one copy of a request. @param onLife called while a long response arrives. */
type Request = (signal: CallSignal, onLife: () => void) => Promise<readonly Answer[]>;

/**
 * Hedges the requests of one link. While a request is silent, one copy at a time runs beside it, and the first response
 * counts. The original goes on, because the cluster may merely be slow.
 *
 * Copies would make an overload worse, so they have a budget, as in gRPC. A copy that overtakes its original shows that
 * one member is silent while another has time, and so refills the budget for all requests that wait.
 */
export class Hedger {
  #tokens = HEDGE_BUDGET_BURST;
  #countedAt = -Infinity;
  #overtakenAt = -Infinity;
  #requests = 0;

  constructor(private readonly clock: Pick<Clock, "now" | "schedule">) {}

  /** True if a member behind the link has been silent lately. */
  get hasMetSilence(): boolean {
    return this.clock.now() < this.#overtakenAt + SUSPICION_MS;
  }

  /** @param isLarge true if the request may still be on its way over a slow link, where a copy would hold it up. */
  send(
    calls: readonly Call[],
    request: Request,
    signal: CallSignal,
    onLife = (): void => undefined,
    isLarge = false,
  ): Promise<readonly Answer[]> {
    if (signal.aborted || !calls.every(mayHedge)) return request(signal, onLife);
    return new Promise((resolve, reject) => {
      const original = new Interruption();
      let copy: Interruption | undefined;
      let winner: Interruption | undefined;
      /** Lets only this request go on. */
      const choose = (own: Interruption): void => {
        if (winner !== undefined || own.aborted) return;
        winner = own;
        cancelTimer();
        this.#requests -= 1;
        (own === original ? copy : original)?.abort(null);
        if (own === original) return;
        this.#overtakenAt = this.clock.now();
        this.#tokens = HEDGE_BUDGET_BURST + 2 * this.#requests;
      };
      const start = (own: Interruption): void => {
        // The failure of a copy says nothing about the original.
        const settle = (isServed: boolean): void => {
          if (isServed || own === original) choose(own);
          if (winner === own) response.finally(stopListening).then(resolve, reject);
        };
        const response = request(own, () => (choose(own), onLife()));
        response.then(
          (answers) => settle(!answers.some(isUnavailable)),
          () => settle(false),
        );
      };
      const hedge = (lifeMs: number): void => {
        const isAllowed = (!isLarge || this.hasMetSilence) && this.#takeToken();
        cancelTimer = this.clock.schedule(lifeMs, () => hedge(isAllowed ? HEDGE_GROWTH * lifeMs : lifeMs));
        if (!isAllowed) return;
        copy?.abort(null);
        start((copy = new Interruption()));
      };
      const firstMs = calls[0]?.isRepeat === true ? NEXT_HEDGE_MS : FIRST_HEDGE_MS;
      let cancelTimer = this.clock.schedule(firstMs, () => hedge(NEXT_HEDGE_MS));
      const stopListening = listen(signal, () => {
        choose(original);
        winner?.abort(signal.reason);
      });
      this.#requests += 1;
      start(original);
    });
  }

  #takeToken(): boolean {
    const now = this.clock.now();
    const earned = Math.min(HEDGE_BUDGET_BURST, this.#tokens + (now - this.#countedAt) / HEDGE_BUDGET_PERIOD_MS);
    const tokens = Math.max(earned, this.#tokens);
    this.#countedAt = now;
    this.#tokens = tokens < 1 ? tokens : tokens - 1;
    return tokens >= 1;
  }
}

function isUnavailable(answer: Answer): boolean {
  return "error" in answer && answer.error.name === "TransportError";
}
