/** What an operator does for servers with `peers` and an empty disk. */
import { StoppedError, TimeoutError } from "../../base/errors.js";
import { must } from "../invariants.js";
import { Dice } from "./plan.js";
import type { ServerRun } from "./run.js";

/**
 * Calls `found()` on the first founder, again and again until some server has data. The calls have short limits and
 * long pauses, so that the permission comes and goes during the founding.
 */
export function foundByHand(run: ServerRun): void {
  const { server, node } = run;
  const { cluster } = server;
  const dice = new Dice(cluster.seed, `founding by ${run.id}`);
  let hasCalled = false;
  const later = (): void => void cluster.clock.schedule(dice.between([0, cluster.electionTimeoutMs]), attempt);
  const onError = (error: unknown): void =>
    error instanceof TimeoutError || error instanceof StoppedError ? later() : cluster.fail(error);
  const call = (): void => {
    hasCalled = true;
    const timeoutMs = dice.between([1, 3 * cluster.electionTimeoutMs]);
    run.follow("found", node.found({ timeoutMs }), () => undefined, onError);
  };
  const attempt = (): void => {
    if (server.run !== run || cluster.isFounded) return;
    if (server.callable === null) later();
    else run.inApplication(call);
  };
  const check = (): void => must(hasCalled, "a manual founding waits for found()", () => `${run.id} founds by itself`);
  node.events.subscribe({
    next: ({ type }) => type === "ClusterBootstrapped" && cluster.guard(check),
    error: () => undefined, // the server handles the failure
  });
  later();
}
