import { startRxraft } from "../cluster.js";
import type { Stage } from "../stage.js";
import { type Contestant, inTurns, warmUp } from "../turns.js";

const CALLERS = [{ callers: 1 }, { callers: 64 }, { callers: 1024 }];
const WORKLOAD = "1 / 64 / 1,024 callers";

/** What `store.transitions` costs, with a reducer that costs next to nothing. */
export async function transitions(stage: Stage): Promise<void> {
  const start = async (...args: Parameters<typeof startRxraft>): Promise<Contestant> =>
    await warmUp(stage, await startRxraft(...args));
  const unobserved = await start(stage, "`dispatch`", "dispatch");
  const observed = await start(stage, "with a subscriber of `transitions` on each member", "audited");
  const results = await inTurns(stage, [unobserved, observed], CALLERS);
  stage.report.rates(`transitions, ${WORKLOAD}`, results);
  stage.report.budget(
    `rate of \`dispatch\` that a subscriber of \`transitions\` costs, %, ${WORKLOAD}`,
    results.ratios(observed, unobserved).map((ratio) => 100 * (1 - ratio)),
    { atMost: [15, 15, 15] },
  );
}
