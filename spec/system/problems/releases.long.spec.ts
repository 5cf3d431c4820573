/** Releases restart every member, again and again. They must not look like a crash loop. */
import { Downtime } from "../../../lib/events/problems/downtime.js";
import { joinProblems } from "../../../lib/events/problems/join.js";
import type { Problem } from "../../../lib/index.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { seeded } from "../../support/fuzz.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { alertsOf, type Timed } from "./alerts-of.js";

/** With the default heartbeats, a day would take too long. */
const node = { heartbeatIntervalMs: 1_000, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 };
const PROGRAM = { node, reducer: (count: number) => count + 1, initial: 0 };

afterEach(() => jest.restoreAllMocks());

/** Joins the problems each second and after each change, as a watch does, while all members get calls. */
async function watched(ids: readonly string[]) {
  const cluster = await RolloutCluster.started(PROGRAM, {}, ids);
  const downtime = new Downtime();
  const lists: Timed<{ problems: readonly Problem[] }>[] = [];
  function look(): void {
    const answers = cluster.running.map(({ metrics }) => metrics.value);
    const silent = ids.filter((id) => !answers.some(({ nodeId }) => nodeId === id));
    const problems = joinProblems(answers, silent, { down: downtime.update(answers, silent, cluster.clock.now()) });
    if (JSON.stringify(problems) !== JSON.stringify(lists.at(-1)?.problems))
      lists.push({ second: cluster.clock.now() / 1_000, problems });
  }
  (function eachSecond(second: number) {
    look();
    if (second % 30 === 0)
      for (const store of cluster.running) void Promise.allSettled([store.dispatch(null), store.read()]);
    cluster.clock.schedule(1_000, () => eachSecond(second + 1));
  })(0);
  for (const { metrics } of cluster.running) metrics.subscribe(look);
  async function restart(id: string, pauseSeconds: number): Promise<void> {
    await cluster.stop(id);
    await cluster.clock.advance(10_000);
    (await cluster.start(id, PROGRAM)).metrics.subscribe(look);
    await cluster.clock.advance(1_000 * pauseSeconds);
  }
  const outages = () => lists.filter(({ problems }, at) => problems.length > 0 && lists[at - 1]?.problems.length === 0);
  return { cluster, restart, outages, alerts: () => alertsOf(lists) };
}

describe.each(["abc", "abcde"])("with the members %s", (names) => {
  const ids = [...names];
  const dice = new Dice(seeded(0).seed, names);
  const drawn = Array.from({ length: 5 }, () => dice.whole(20, 240));

  test.each([20, 30, 45, 60, 240, ...drawn])(
    "a release and its rollback, with pauses of %i s, are quiet",
    async (pause) => {
      const { restart, outages, alerts } = await watched(ids);
      for (const id of [...ids, ...(pause % 2 === 0 ? ids.toReversed() : ids)]) await restart(id, pause);
      expect(outages().length).toBeGreaterThanOrEqual(2 * ids.length);
      expect(alerts()).toEqual({ single: [], grouped: [] });
    },
  );

  test("so is a release every ten minutes for a day", async () => {
    const { cluster, restart, outages, alerts } = await watched(ids);
    for (let release = 0; release < 144; release += 1) {
      const nextAt = cluster.clock.now() + 600_000;
      for (const id of ids) await restart(id, 20);
      await cluster.clock.advance(nextAt - cluster.clock.now());
    }
    expect(outages().length).toBeGreaterThanOrEqual(144 * ids.length);
    expect(alerts()).toEqual({ single: [], grouped: [] });
  }, 300_000);
});
