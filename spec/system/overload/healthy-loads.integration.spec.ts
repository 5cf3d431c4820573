/** Loads that are served without an error if nothing is refused. None of them may get a refusal. */
import { lastValueFrom, range, toArray } from "rxjs";
import { proposeTo } from "../../../lib/index.js";
import { scratchDirectories } from "../../sqlite/support.js";
import { defined } from "../../support/defined.js";
import { long, longButFirst } from "../../support/long.js";
import { BusyCluster, CAPACITY, type Kind, type Write } from "./busy-cluster.js";
import { Load, longestMs, outcomesOf } from "./load.js";

const emptyDirectory = scratchDirectories();

/** Runs the load, and checks that all its calls have succeeded, although some have waited for `waitMs`. */
async function serves(kind: Kind, waitMs: number, run: (cluster: BusyCluster, load: Load) => Promise<unknown>) {
  await using cluster = await BusyCluster.open(kind, emptyDirectory);
  const load = new Load(cluster);
  const problems = new Set<string>();
  for (const { metrics } of cluster.members)
    metrics.subscribe((value) => value.problems?.forEach(({ code }) => problems.add(code)));
  await run(cluster, load);
  await cluster.drive(cluster.sleep(10_000));
  expect(outcomesOf(load.calls)).toEqual({ ok: load.calls.length });
  expect(longestMs(load.calls)).toBeGreaterThanOrEqual(waitMs);
  expect([cluster.shed, problems.has("overloaded")]).toEqual([0, false]);
}

const writersOf = ({ members }: BusyCluster): Write[] => members.map(({ write }) => write);

describe("no write is refused", () => {
  type Loop = [waitMs: number, Kind, "members" | "clients"];
  const loops = (...[waitMs, kind, through]: Loop) =>
    serves(kind, waitMs, async (cluster, load) => {
      await cluster.drive(load.loop(await cluster.writers(through), waitMs, 40_000));
    });
  const LOOPS = "if callers in a loop each wait %d ms for %s through %s";
  test.each<Loop>([[9_000, "a plain node", "members"]])(LOOPS, loops);
  long(
    test.each<Loop>([
      [3_000, "a reducer", "members"],
      [8_000, "a reducer", "members"],
      [3_000, "transactions", "members"],
      [8_000, "transactions", "members"],
      [3_000, "a reducer", "clients"],
      [7_000, "a reducer", "clients"],
      [3_000, "transactions", "clients"],
      [5_000, "transactions", "clients"],
      [7_000, "transactions", "clients"],
    ]),
  )(LOOPS, loops);

  test("in an overload that ends before its queue reaches the time limit", () =>
    serves("a plain node", 9_000, (cluster, load) =>
      cluster.drive(load.offer(writersOf(cluster), 1.5, 18_500).then(() => load.offer(writersOf(cluster), 0.5, 5_000))),
    ));

  long(test)("in a burst of 100,000 dispatches that are slow at first, or beside it", () =>
    serves("a reducer", 6_000, async (cluster, load) => {
      const setCost = (ms: number) => cluster.members.forEach(({ id }) => (cluster.costMs[id] = ms));
      setCost(0.5);
      cluster.clock.schedule(5_500, () => setCost(0.02));
      const { thread, write: dispatch } = cluster.leader;
      const write: Write = (id) => (thread.block(0.003), dispatch(id)); // so the calls begin at different times
      await cluster.drive(Promise.all([load.burst(write, 99_000), load.offer(writersOf(cluster), 1, 10_000)]));
    }),
  );

  long(test)("if very many cheap writes follow slow ones", () =>
    serves("a reducer", 7_000, (cluster, load) => {
      const { write } = cluster.leader;
      const cheap: Write = () => write(-1);
      return cluster.drive(
        Promise.all([load.burst(write, 7 * CAPACITY), load.burst(cheap, 5_000), load.offer([cheap], 1, 9_000)]),
      );
    }),
  );

  test("of an import with a long time limit, although the calls beside it fail", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const [rows, others] = [new Load(cluster), new Load(cluster)];
    const { write } = cluster.leader;
    await cluster.drive(
      Promise.all([rows.loop([write], 20_000, 30_000, { timeoutMs: 60_000 }), others.offer([write], 0.1, 30_000)]),
    );
    expect(outcomesOf(rows.calls)).toEqual({ ok: rows.calls.length });
    expect(outcomesOf(others.calls)["OverloadedError"]).toBeGreaterThan(0);
  });

  longButFirst(test.each)<Kind>(["a reducer", "transactions"])("during an election, with %s", (kind) =>
    serves(kind, 5_000, async (cluster, load) => {
      const { leader, followers } = cluster;
      const looping = load.loop(
        followers.map(({ write }) => write),
        3_000,
        20_000,
      );
      await cluster.drive(cluster.sleep(8_000));
      cluster.network.isolate(leader.id);
      await cluster.drive(looping);
      cluster.network.heal();
    }),
  );

  long(test)("while a slow migration holds the writes back", async () => {
    await using cluster = await BusyCluster.open("transactions", emptyDirectory);
    const load = new Load(cluster);
    const migrated = await cluster.restartWithMigration(defined(cluster.followers[0]), 1_500);
    await cluster.drive(load.offer(writersOf(cluster), 0.25, 20_000).then(() => cluster.sleep(10_000)));
    expect(migrated.store?.state.value).toMatchObject({ version: 2 });
    expect(outcomesOf(load.calls)).toEqual({ ok: load.calls.length });
    expect(longestMs(load.calls)).toBeGreaterThan(5_000);
    expect(cluster.shed).toBe(0);
  });

  test("if every process stalls", () =>
    serves("a plain node", 7_000, async (cluster, load) => {
      const writers = writersOf(cluster);
      cluster.clock.schedule(10_000, () => cluster.threads.forEach((thread) => thread.block(2_500)));
      await cluster.drive(load.loop(writers, 6_000, 25_000));
    }));

  test("if commits are slow, and a burst follows a trickle", () =>
    serves("a plain node", 1_500, async (cluster, load) => {
      const cheap: Write = (_, options) => cluster.leader.write(-1, options);
      cluster.syncMs = 800;
      await cluster.drive(load.offer([cheap], 0.2, 15_000, { timeoutMs: 3_000 }));
      await cluster.drive(load.burst(cheap, 1_000, { timeoutMs: 3_000 }));
    }));

  longButFirst(test.each)<Kind>(["a reducer", "transactions"])("of proposeTo beside a short spike, with %s", (kind) =>
    serves(kind, 3_000, async (cluster, load) => {
      const [one, other] = [cluster.leader, defined(cluster.followers[0])];
      const proposer = { propose: (id: number) => load.call(other.write, {}, 10_000 + id) };
      const stream = range(0, 150).pipe(proposeTo(proposer as never, { concurrency: 16 }), toArray());
      const spike = cluster.sleep(1_000).then(() => load.offer([one.write], 5, 800));
      await cluster.drive(Promise.all([lastValueFrom(stream), spike]));
    }),
  );

  longButFirst(test.each)<Kind>(["a reducer", "transactions"])(
    "by one slow member, whose clients fail over, with %s",
    (kind) =>
      serves(kind, 1_600, async (cluster, load) => {
        const slow = defined(cluster.followers[0]);
        const order = [slow, ...cluster.members.filter((member) => member !== slow)];
        const writers: Write[] = [];
        for (let count = 0; count < 12; count += 1) writers.push(await cluster.connect(order));
        cluster.costMs[slow.id] = 400;
        // Every two seconds, the next client begins with the slow member.
        for (const writer of writers) await cluster.drive(load.offer([writer], 0.5, 2_000));
      }),
  );

  test("by one slow member that an impatient client has once come to", () =>
    serves("a reducer", 1_600, async (cluster, load) => {
      const [stalled, slow] = [defined(cluster.followers[0]), defined(cluster.followers[1])];
      const impatient = await cluster.connect([stalled, slow, cluster.leader]);
      const writers: Write[] = [];
      for (let count = 0; count < 12; count += 1) writers.push(await cluster.connect([slow, cluster.leader, stalled]));
      stalled.thread.block(2_200);
      await cluster.drive(load.call(impatient, { timeoutMs: 3_000 }));
      cluster.costMs[slow.id] = 400;
      for (const writer of writers) await cluster.drive(load.offer([writer], 0.5, 2_000));
    }));
});

long(it)(
  "a member that catches up refuses no client, although one that reaches only this member keeps coming back",
  async () => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
    const { leader } = cluster;
    const late = defined(cluster.followers[0]);
    const cornered = await cluster.connect([late]);
    const writers: Write[] = [];
    for (let count = 0; count < 12; count += 1) writers.push(await cluster.connect([late, leader]));
    await cluster.restartAfter(late, () => new Load(cluster).offer([leader.write], 0.9, 50_000));
    const [load, ofCornered] = [new Load(cluster), new Load(cluster)];
    void ofCornered.offer([cornered], 0.05, 24_000);
    for (const writer of writers) await cluster.drive(load.offer([writer], 0.05, 2_000));
    await cluster.drive(cluster.sleep(30_000));
    expect(outcomesOf(ofCornered.calls)).toHaveProperty("ProposalIndeterminateError");
    expect([outcomesOf(load.calls), cluster.shed]).toEqual([{ ok: 24 }, 0]);
  },
);
