import type { Committed } from "../../lib/base/ports.js";
import { simulate, SimulationError, type SimulationOptions } from "../../lib/testing/simulate.js";
import type { SimulatedMachine } from "../../lib/testing/simulation/machines.js";
import type { SimulationPlan } from "../../lib/testing/simulation/plan.js";
import { long } from "../support/long.js";
import { simulate as simulateWorkload } from "../system/simulation/simulate.js";
import { Adder, adding, addingWithoutQueries } from "./adder.js";

const SLOW_SNAPSHOTS: Partial<SimulationPlan> = {
  applyLatencyMs: null,
  snapshot: { chunkBytes: 100, chunkDelayMs: [5, 30] },
};

describe("a simulation of a machine with sessions", () => {
  long(test)("gives the same result when the same seed runs again", async () => {
    const options = { seed: 3, turns: 400, plan: { workload: "key-value" } } as const;
    expect(await simulateWorkload(options)).toEqual(await simulateWorkload(options));
  });

  test("accepts queries that JSON can't print", async () => {
    const machine: SimulatedMachine<number, number, bigint, number> = {
      create: () => new Adder(),
      nextCommand: () => 1,
      nextQuery: () => 1n,
    };
    const { counts } = await simulate({ seed: 1, turns: 200, machine, plan: { faults: [] } });
    expect(counts.calls["linearizable read done"]).toBeGreaterThan(0);
  });

  long(test)("accepts a state machine of the user, with or without queries", async () => {
    const seed = 1;
    await expect(simulate({ seed, turns: 500, machine: adding })).resolves.toMatchObject({ seed });
    await expect(simulate({ seed, turns: 300, machine: addingWithoutQueries })).resolves.toMatchObject({ seed });
  });

  long(test)("accepts a generator that reads the state before its first `yield`", async () => {
    class Prompt extends Adder {
      override async *snapshot(): AsyncGenerator<Uint8Array> {
        yield new TextEncoder().encode(String(this.sum));
      }
    }
    const machine = { ...adding, create: () => new Prompt() };
    await expect(failureOf({ machine, plan: SLOW_SNAPSHOTS })).rejects.toThrow("no seed failed");
  });
});

describe("a simulation of a machine fails", () => {
  test("when the machine is not deterministic", async () => {
    let applied = 0;
    class Counting extends Adder {
      override apply(batch: readonly Committed<number>[]): number[] {
        return super.apply(batch).map((sum) => sum + (applied++ % 2));
      }
    }
    expect(await failureOf({ machine: { ...adding, create: () => new Counting() } })).toContain(
      "every server gives the same results: n",
    );
  });

  long(test)("when every server restores the same wrong state", async () => {
    class Forgetful extends Adder {
      override restore(): Promise<void> {
        this.sum = 0;
        return Promise.resolve();
      }
    }
    expect(await failureOf({ machine: { ...adding, create: () => new Forgetful() }, turns: 1000 })).toMatch(
      /every server gives the same results|the machine is deterministic|reads see all earlier writes/,
    );
  });

  long(test)("when a machine has `copiesState`, but its snapshot contains later commands", async () => {
    class Lazy extends Adder {
      readonly copiesState = true;
      override async *snapshot(): AsyncGenerator<Uint8Array> {
        yield new TextEncoder().encode("0");
        yield new TextEncoder().encode(String(this.sum));
      }
    }
    expect(await failureOf({ machine: { ...adding, create: () => new Lazy() }, plan: SLOW_SNAPSHOTS })).toMatch(
      /every server gives the same results|the machine is deterministic/,
    );
  });

  long(test)("when a read returns an old state", async () => {
    class Late extends Adder {
      #before = 0;
      override apply(batch: readonly Committed<number>[]): number[] {
        this.#before = this.sum;
        return super.apply(batch);
      }
      override query(): number {
        return this.#before;
      }
    }
    expect(await failureOf({ machine: { ...adding, create: () => new Late() } })).toContain(
      "reads see all earlier writes (thesis §6.4): n",
    );
  });

  test("when the history contradicts the model", async () => {
    // This model is wrong: it rejects every sum from 1000 on.
    const model = {
      initial: 0,
      step: (state: number, operation: number | "sum", result: number) =>
        operation === "sum"
          ? result === state
            ? state
            : undefined
          : state + operation === result && result < 1000
            ? result
            : undefined,
      stepOpen: (state: number, operation: number | "sum") => (operation === "sum" ? undefined : state + operation),
      identify: String,
    };
    // Few calls overlap, so that the search can rule out every order.
    const plan = { faults: [], operations: [], maxBurst: 1 };
    expect(await failureOf({ machine: { ...adding, model }, plan })).toMatch(
      /histories are linearizable: not linearizable: \d+ of \d+ calls have no linearizable order/,
    );
  });

  long(test)("when the machine throws, which stops the node", async () => {
    class Throwing extends Adder {
      override apply(batch: readonly Committed<number>[]): number[] {
        if (this.sum > 20_000) throw new Error("too much");
        return super.apply(batch);
      }
    }
    expect(await failureOf({ machine: { ...adding, create: () => new Throwing() } })).toMatch(
      /failed without an injected fault: \w+: .*too much/,
    );
  });
});

/** Simulates up to 10 seeds. Returns the error message of the first seed that fails. */
async function failureOf<C, R, Q, A>(options: Omit<SimulationOptions<C, R, Q, A>, "seed">): Promise<string> {
  for (let seed = 1; seed <= 10; seed += 1) {
    try {
      await simulate({ seed, turns: 500, ...options });
    } catch (error) {
      if (error instanceof SimulationError) return error.message;
      throw error;
    }
  }
  throw new Error("no seed failed");
}
