import type { Committed, StateMachine } from "../../lib/base/ports.js";
import type { SimulatedMachine } from "../../lib/testing/simulation/machines.js";
import type { Dice } from "../../lib/testing/simulation/plan.js";

/** Adds numbers. Each result is the sum so far. */
export class Adder implements StateMachine<number, number, "sum", number> {
  protected sum = 0;

  apply(batch: readonly Committed<number>[]): number[] {
    return batch.map(({ command }) => (this.sum += command));
  }

  query(): number {
    return this.sum;
  }

  snapshot(): AsyncIterable<Uint8Array> {
    // Read the sum before the generator, whose body runs only when somebody reads the snapshot.
    const bytes = new TextEncoder().encode(String(this.sum));
    return (async function* () {
      yield bytes;
    })();
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    let text = "";
    for await (const chunk of chunks) text += new TextDecoder().decode(chunk);
    this.sum = Number(text);
  }

  reset(): void {
    this.sum = 0;
  }
}

export const adding: SimulatedMachine<number, number, "sum", number> = {
  create: () => new Adder(),
  nextCommand: (dice: Dice) => dice.whole(1, 1000),
  nextQuery: () => "sum",
};

export const addingWithoutQueries = { create: () => new Adder(), nextCommand: (dice: Dice) => dice.whole(1, 9) };
