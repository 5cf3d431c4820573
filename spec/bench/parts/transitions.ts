import { startRxraft } from "../cluster.js";
import type { Stage } from "../stage.js";
import { SQLITE_BASELINE } from "../tools.js";
import { type Contestant, inTurns, warmUp } from "../turns.js";

const CALLERS = [{ callers: 1 }, { callers: 64 }, { callers: 1024 }];
const WORKLOAD = "1 / 64 / 1,024 callers";

/**
 * What `store.transitions` costs, with a reducer that costs next to nothing. Release 0.2.0 is the last build without
 * that stream, so the first budget also pays for all other changes since.
 */
export async function transitions(stage: Stage): Promise<void> {
  const start = async (...args: Parameters<typeof startRxraft>): Promise<Contestant> =>
    await warmUp(stage, await startRxraft(...args));
  const unobserved = await start(stage, "`dispatch`", "dispatch");
  const observed = await start(stage, "with a subscriber of `transitions` on each member", "audited");
  const earlier = await stage.peer("rxraft 0.2.0", (name) =>
    start(stage, name, "dispatch", { build: stage.tool(SQLITE_BASELINE) }),
  );
  const others = await stage.otherBuilds((name, build) => start(stage, name, "dispatch", { build }));
  const results = await inTurns(stage, [unobserved, observed, ...earlier, ...others], CALLERS);
  stage.report.rates(`transitions, ${WORKLOAD}`, results);
  const costs = (one: Contestant, other?: Contestant): number[] =>
    results.ratios(one, other).map((ratio) => 100 * (1 - ratio));
  const baseline = earlier[0] ?? others[0];
  stage.report.budget(
    `rate of \`dispatch\` lost against ${baseline?.name ?? "rxraft 0.2.0"} without a subscriber of \`transitions\`, %, ${WORKLOAD}`,
    costs(unobserved, baseline),
    { atMost: [2, 2, 2] },
  );
  stage.report.budget(
    `rate of \`dispatch\` that a subscriber of \`transitions\` costs, %, ${WORKLOAD}`,
    costs(observed, unobserved),
    { atMost: [15, 15, 15] },
  );
}
