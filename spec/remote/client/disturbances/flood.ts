import { pause } from "../../../../lib/base/waits.js";
import { Applier } from "../../../../lib/node/engine/applier.js";
import { outcomeOf } from "../../../support/memory-cluster.js";
import type { World } from "./world.js";

const ENTRY_MS = 20;

interface ApplierSteps {
  sliceLengthAt(): number;
  applyRuns(runs: unknown): unknown;
}

/** For 45 s, each entry takes time, and the members' own callers write half as much again as the cluster can take. */
export async function flood({ cluster }: World, timeoutMs: number): Promise<void> {
  const { clock, running } = cluster;
  // A reducer that blocks would also stop the clients, which share its clock.
  const steps = Applier.prototype as unknown as ApplierSteps;
  const applyRuns = Reflect.get(steps, "applyRuns");
  const spies = [
    jest.spyOn(steps, "sliceLengthAt").mockReturnValue(1),
    jest.spyOn(steps, "applyRuns").mockImplementation(function (this: ApplierSteps, runs) {
      const results = applyRuns.call(this, runs);
      return pause(ENTRY_MS, clock).then(() => results);
    }),
  ];
  for (const end = clock.now() + 45_000; clock.now() < end; await clock.advance(2 * ENTRY_MS))
    for (const { store } of running) outcomeOf(store.dispatch({ tick: 0 } as never, { timeoutMs }));
  for (const spy of spies) spy.mockRestore();
  for (const { store } of running) expect(store.metrics.value.application?.writesShed).toBeGreaterThan(0);
}
