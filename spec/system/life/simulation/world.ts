import type { Dice } from "../../../../lib/testing/simulation/plan.js";
import { settled, VirtualClock } from "../../../../lib/testing/virtual-clock.js";
import { MemoryNetwork } from "../../../../lib/node/transport/memory.js";

/** Far more than any step needs. */
const STEP_MS = 120_000;
/** The share of the messages between members that is lost while their connection stays up. */
const LOSS_RATE = 0.02;

/** The virtual time and the network of one life. Time passes only inside `until`, `finish` and `advance`. */
export class World {
  readonly clock = new VirtualClock();
  readonly network: MemoryNetwork;
  readonly story: string[] = [];
  readonly payWithinMs: number;
  #failure: { readonly error: unknown } | null = null;

  constructor(readonly dice: Dice) {
    this.payWithinMs = dice.pick([500, 3_000, 8_000]);
    this.network = new MemoryNetwork({ clock: this.clock, seed: dice.seedFor("network") });
    this.network.setFaults({
      lossRate: LOSS_RATE,
      duplicateRate: dice.pick([0, 0.05]),
      delayMs: [0, dice.between([1, 20])],
    });
  }

  readonly fail = (error: unknown): void => {
    this.#failure ??= { error };
  };

  note(text: string): void {
    this.story.push(`${this.clock.now().toFixed(3).padStart(12)}  ${text}`);
  }

  /** @param goal says what has happened once `isDone`. */
  async until(goal: string, isDone: () => boolean, limitMs = STEP_MS): Promise<void> {
    const deadline = this.clock.now() + limitMs;
    for (;;) {
      await settled();
      if (this.#failure !== null) throw this.#failure.error;
      if (isDone()) return;
      if (this.clock.now() > deadline || !this.clock.runNext())
        throw new Error(`liveness: it takes more than ${limitMs} ms until ${goal}`);
    }
  }

  async finish<T>(goal: string, work: Promise<T>): Promise<T> {
    let isDone = false;
    const onEnd = (): boolean => (isDone = true);
    work.then(onEnd, onEnd);
    await this.until(goal, () => isDone);
    return work;
  }

  advance(ms: number): Promise<void> {
    return this.finish("a pause ends", new Promise((resolve) => this.clock.schedule(ms, resolve)));
  }
}
