import { concatMap, from, map, timer } from "rxjs";
import { joinProblems } from "../../../lib/events/problems/join.js";
import {
  initialMetrics,
  onSchedule,
  pipeTransitions,
  type RaftEvent,
  type RaftMetrics,
  reduceMetrics,
  toAlerts,
} from "../../../lib/index.js";
import { openTestDatabases, openTestStores } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { marbles } from "../../support/marbles.js";
import { type AnyStore, RolloutCluster } from "../../support/rollout-cluster.js";
import { throttle } from "../../support/slow-link.js";

const TABLE = "CREATE TABLE notes (text)";
const reducer = (count: number) => count + 1;

/** Each opens a cluster, and says how to restart a member with the next release. */
const STORES = {
  async "a reducer"(node: object) {
    const cluster = await openTestStores({ node, reducer, initial: 0 });
    const next = {
      version: 1,
      versionOf: () => 0,
      migrations: { 1: { before: reducer, up: (count: number) => count } },
    };
    return { cluster, release: (id: string) => cluster.restart(id, next) };
  },
  async SQLite(node: object) {
    const cluster = await openTestDatabases({
      node,
      migrations: [TABLE],
      transactions: { add: ({ sql }) => void sql`INSERT INTO notes (text) VALUES ('hi')` },
    });
    return {
      cluster,
      release: (id: string) => cluster.restart(id, { migrations: [TABLE, "ALTER TABLE notes ADD author"] }),
    };
  },
};

long(describe.each(Object.entries(STORES)))("with %s", (_, open) => {
  test("a first start, a rolling release and an idle day raise no critical problem, and leave none behind", async () => {
    const folded = new Map<string, RaftMetrics>();
    const raised = new Set<string>();
    const reporter = (event: RaftEvent) => {
      const metrics = reduceMetrics(folded.get(event.nodeId) ?? initialMetrics(), event);
      folded.set(event.nodeId, metrics);
      for (const { severity, code } of defined(metrics.problems)) raised.add(`${severity} ${code}`);
    };
    const opened = await open({ reporter });
    await using cluster = opened.cluster;
    const done = { mails: 0, reports: 0 };
    const serve = async (member: unknown) => {
      const store = member as AnyStore;
      onSchedule(store, "0 */6 * * *", async () => void (done.reports += 1), { name: "report", clock: cluster.clock });
      await pipeTransitions(store, "mail", async () => void (done.mails += 1)).started;
      await store.dispatch(["add"]);
      await cluster.advance(40_000);
      expect(cluster.members.flatMap(({ metrics }) => metrics.value.problems)).toEqual([]);
    };

    for (const member of cluster.members) await serve(member);
    for (const id of "abc") await serve(await opened.release(id));
    expect(raised).toContain("warning leaderUnknown");
    expect(
      [...raised].filter((each) =>
        /^critical|callsFailing|memberBehind|memberHung|applyStalled|pipeDelayed/.test(each),
      ),
    ).toEqual([]);

    raised.clear();
    await cluster.advance(86_400_000);
    expect([...raised]).toEqual([]);
    expect(done.mails).toBeGreaterThanOrEqual(6);
    expect(done.reports).toBeGreaterThanOrEqual(4);
  });
});

test("a rolling release, its rollback and a replaced member raise no alert, under calls on all members", async () => {
  const program = { reducer, initial: 0 };
  const cluster = await RolloutCluster.started(program);
  const lists: ReturnType<typeof joinProblems>[] = [];
  (function eachSecond() {
    const answers = cluster.running.map(({ metrics }) => metrics.value);
    lists.push(
      joinProblems(
        answers,
        cluster.ids.filter((id) => !answers.some(({ nodeId }) => nodeId === id)),
      ),
    );
    for (const store of cluster.running) void Promise.allSettled([store.dispatch(null), store.read()]);
    cluster.clock.schedule(1_000, eachSecond);
  })();
  for (const [step, id] of [..."abccbab"].entries()) {
    await cluster.stop(id);
    await cluster.settle(15_000);
    await (step < 6 ? cluster.start(id, program) : cluster.replace(id, program));
    await cluster.settle(10_000);
  }
  await cluster.settle(60_000);
  expect(lists.filter(({ length }) => length > 0).length).toBeGreaterThanOrEqual(7 * 15);
  marbles(({ expectObservable }) => {
    const metrics = from(lists).pipe(concatMap((problems) => timer(1_000).pipe(map(() => ({ problems })))));
    expectObservable(metrics.pipe(toAlerts())).toBe(`${lists.length}s |`);
  });
  jest.restoreAllMocks();
});

// On a virtual clock, because in real time the burst blocks the thread that all members share, which causes an election.
long(test)("a burst of 100,000 writes raises nothing, although one follower needs seconds for it", async () => {
  const cluster = await RolloutCluster.started({ reducer, initial: 0 });
  await cluster.lead("a");
  await cluster.settle(10_000);
  throttle(cluster, "c", 200_000);
  const codes = new Set<string>();
  for (const { metrics } of cluster.running)
    metrics.subscribe(({ problems }) => problems.forEach(({ code }) => codes.add(code)));
  await cluster.run(Promise.all(Array.from({ length: 100_000 }, () => cluster.store("a").dispatch(null))));
  expect(await cluster.until(() => cluster.store("c").state.value === 100_000)).toBeGreaterThan(3_000);
  await cluster.settle(60_000);
  expect([...codes]).toEqual([]);
  jest.restoreAllMocks();
});

test("a member that catches up with an old backlog doesn't list its pipe", async () => {
  await using cluster = await openTestStores({ reducer, initial: 0, node: { maxAppendBytes: 1_024 } });
  const [store, late] = [cluster.member("a"), "c"];
  await pipeTransitions(store, "mail", () => undefined).started;
  await cluster.stop(late);
  await Promise.all(Array.from({ length: 100 }, () => store.dispatch("x".repeat(200))));
  await cluster.advance(1_200_000);
  throttle(cluster, late, 2_000);
  const [codes, ages] = [new Set<string>(), [0]];
  (await cluster.restart(late)).metrics.subscribe(({ problems, application }) => {
    for (const { code } of problems) codes.add(code);
    ages.push(application?.pipes?.[0]?.ageMs ?? 0);
  });
  await cluster.advance(30_000);
  expect([Math.max(...ages) > 900_000, ages.at(-1), codes.has("pipeDelayed")]).toEqual([true, 0, false]);
});
