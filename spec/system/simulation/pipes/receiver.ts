import type { Clock } from "../../../../lib/base/ports.js";
import { pause } from "../../../../lib/base/waits.js";
import type { Dice } from "../../../../lib/testing/simulation/plan.js";

/** The error that a receiver throws on purpose. */
export class ReceiverFault extends Error {
  override readonly name = "ReceiverFault";
}

const LONGEST_OUTAGE_MS = 5_000;

/** The service at the end of a pipe. Until it is healed, it may be flaky, slow, down for a while, or dead. */
export class Receiver {
  readonly #failureRate: number;
  readonly #outageRate: number;
  readonly #longestCallMs: number;
  #downUntil: number;
  #isHealed = false;

  constructor(
    private readonly dice: Dice,
    private readonly clock: Clock,
    isDead: boolean,
  ) {
    this.#downUntil = isDead ? Infinity : 0;
    this.#failureRate = dice.pick([0, 0.1, 0.4]);
    this.#outageRate = dice.pick([0, 0.02, 0.1]);
    this.#longestCallMs = dice.pick([0, 20, 400]);
  }

  heal(): void {
    this.#isHealed = true;
  }

  /**
   * Resolves with true if the receiver has taken a batch, and with false if the caller has given up at its signal. Half
   * of the callers ignore their signal.
   * @throws {ReceiverFault}
   */
  async call(callersClock: Clock, signal: AbortSignal): Promise<boolean> {
    if (this.#isHealed) return true;
    const { dice, clock } = this;
    const signals = dice.chance(0.5) ? [signal] : [];
    if (this.#longestCallMs > 0) await pause(dice.between([0, this.#longestCallMs]), callersClock, ...signals);
    if (signals.some(({ aborted }) => aborted)) return false;
    if (clock.now() >= this.#downUntil && dice.chance(this.#outageRate))
      this.#downUntil = clock.now() + dice.between([0, LONGEST_OUTAGE_MS]);
    if (clock.now() < this.#downUntil || dice.chance(this.#failureRate)) throw new ReceiverFault("on purpose");
    return true;
  }
}
