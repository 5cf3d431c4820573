/**
 * The life of a service in virtual time: the steps of `life.long.spec.ts` in random order, with limits on how long things
 * take. It is apart from `simulate` of rxraft/testing, whose invariants all rest on one history.
 */
import { messageOf } from "../../../../lib/base/errors.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import { LifeInvariants } from "./invariants.js";
import { Operator, STEPS } from "./operator.js";
import { Server } from "./server.js";
import { Users } from "./users.js";
import { World } from "./world.js";

export interface LifeResult {
  readonly steps: readonly string[];
  /** What has happened, with its virtual time. The same seed gives the same story. */
  readonly story: readonly string[];
  /** Null if every invariant has held. */
  readonly failure: string | null;
}

const WATCH_MS = 250;

/** Takes every step once, and two of them again. */
export async function simulateLife(seed: number): Promise<LifeResult> {
  const dice = new Dice(seed, "life");
  const steps = dice.shuffled([...STEPS, "resize" as const, dice.pick(STEPS)]);
  const world = new World(dice);
  const invariants = new LifeInvariants(world);
  const servers = ["a", "b", "c", "d", "e"].map((id) => new Server(id, world, invariants));
  const users = new Users(world, servers, invariants);
  const operator = new Operator(world, servers, users, invariants);
  const { clock, story } = world;
  const watch = (): void => {
    for (const { metrics, state } of servers.flatMap(({ member }) => member?.store ?? []))
      if (metrics.value.leadership?.established === true) invariants.observeLeader(metrics.value, state.value);
    clock.schedule(WATCH_MS, watch);
  };
  try {
    watch();
    await operator.found();
    await users.arrive();
    for (const step of steps) {
      world.note(`the step ${step} begins`);
      await operator[step]();
      await users.check();
    }
    return { steps, story, failure: null };
  } catch (error) {
    return { steps, story, failure: `seed ${seed}, at ${clock.now().toFixed(3)} ms of a life: ${messageOf(error)}` };
  }
}
