/** `maxPendingProposals` as the bound for a slow state machine. */
import { OverloadedError, pipeTransitions } from "../../../lib/index.js";
import { scratchDirectories } from "../../sqlite/support.js";
import { defined } from "../../support/defined.js";
import { long, longButFirst } from "../../support/long.js";
import { BusyCluster, CAPACITY, type Kind } from "./busy-cluster.js";
import { Load, longestMs, outcomesOf } from "./load.js";

const emptyDirectory = scratchDirectories();
const BOUND = { maxPendingProposals: 5 };
const SESSION_TIMEOUT_MS = 300_000;

type Row = [Kind, "members" | "clients", factor: number, seconds: number];

async function staysAlive(...[kind, through, factor, seconds]: Row): Promise<void> {
  await using cluster = await BusyCluster.open(kind, emptyDirectory, BOUND);
  const { members, leader } = cluster;
  const writers = await cluster.writers(through);
  const locks = await cluster.drive(Promise.all(members.flatMap(({ id, store }) => store?.lock(id) ?? [])));
  const times = leader.store ? [2_000, 4_000, 6_000, 8_000].map((ms) => cluster.clock.wallTime() + ms) : [];
  for (const time of times) await cluster.drive(defined(leader.store).dispatch(["remind", time]));
  const [load, reads] = [new Load(cluster), new Load(cluster)];
  const readers = members.map((member) => () => member.node.read(undefined));
  await cluster.drive(Promise.all([load.offer(writers, factor, 1_000 * seconds), reads.offer(readers, 0.1, 20_000)]));
  await cluster.drive(cluster.sleep(10_000));

  expect(locks.filter(({ held }) => !held)).toEqual([]);
  expect(outcomesOf(reads.calls)).toEqual({ ok: 40 });
  expect(longestMs(reads.calls)).toBeLessThan(3_000);
  expect(times.filter((time) => !(defined(cluster.lateMs.get(time)) < 3_000))).toEqual([]);
  const share = kind === "transactions" ? 0.7 : 0.85; // the members of a database take turns, which costs time
  expect(outcomesOf(load.endedBetween(0, 1_000 * seconds))["ok"]).toBeGreaterThan(share * CAPACITY * seconds);
  expect(load.calls.filter(({ id, outcome }) => outcome === "OverloadedError" && cluster.ran.has(id))).toEqual([]);
}

describe("with the bound, locks, reads and timers go on from the first second", () => {
  const title = "%s through %s at %d times the capacity for %d s";
  test.each<Row>([["a reducer", "members", 15, 5]])(title, staysAlive);
  long(
    test.each<Row>([
      ["a plain node", "members", 5, 20],
      ["a reducer", "members", 5, 20],
      ["a reducer", "clients", 5, 20],
      ["transactions", "members", 3, 12],
      ["transactions", "clients", 3, 20],
    ]),
  )(title, staysAlive);
});

describe("while the callers fill the bound", () => {
  it("a plain node refuses the next proposal at once, and keeps the order of the others", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory, BOUND);
    const calls = await cluster.drive(new Load(cluster).burst(cluster.leader.write, 6));
    expect([...cluster.ran]).toEqual([-1, 0, 1, 2, 3, 4]);
    expect(calls[5]?.error).toBeInstanceOf(OverloadedError);
    expect(calls[5]?.error).toMatchObject({ resource: "maxPendingProposals", limit: 5, scope: "member" });
  });

  long(it)("an idle session stays open", async () => {
    await using cluster = await BusyCluster.open("a session", emptyDirectory, BOUND);
    const { node, write } = cluster.leader;
    for (const { id } of cluster.members) cluster.costMs[id] = 500;
    const keepFull = async (): Promise<void> => {
      for (const end = cluster.clock.now() + 1.2 * SESSION_TIMEOUT_MS; cluster.clock.now() < end;)
        await node.propose({ type: "plain", command: 0 });
    };
    await cluster.drive(Promise.all(Array.from({ length: BOUND.maxPendingProposals }, keepFull)));
    await expect(cluster.drive(write(1))).resolves.toHaveProperty("index");
  });

  longButFirst(it.each)<Kind>(["a reducer", "transactions"])(
    "a pipe goes on saving its progress, with %s",
    async (kind) => {
      await using cluster = await BusyCluster.open(kind, emptyDirectory, BOUND);
      const { store, write, metrics } = cluster.leader;
      await cluster.drive(pipeTransitions(defined(store), "hook", () => undefined).started);
      const load = new Load(cluster);
      const backlogs: number[] = [];
      metrics.subscribe(({ application }) => backlogs.push(application?.pipes?.[0]?.backlog ?? 0));
      await cluster.drive(load.loop([write], (1_000 * BOUND.maxPendingProposals) / CAPACITY, 20_000));
      expect(load.calls.length).toBeGreaterThan(10 * CAPACITY);
      expect(Math.max(...backlogs)).toBeLessThan(3 * CAPACITY);
    },
  );

  it("a database refuses a caller's command without a session too", async () => {
    await using cluster = await BusyCluster.open("transactions", emptyDirectory, BOUND);
    const propose = (id: number) => cluster.leader.node.propose({ type: "plain", command: ["sell", id] });
    expect(outcomesOf(await cluster.drive(new Load(cluster).burst(propose, 8)))).toEqual({ ok: 5, OverloadedError: 3 });
  });

  it("the room of their own has a bound too", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory, BOUND);
    const load = new Load(cluster);
    const upkeep = () => cluster.leader.node.propose(-1, { isUpkeep: true } as never);
    const [own, writes] = await cluster.drive(
      Promise.all([load.burst(upkeep, 1_001), load.burst(cluster.leader.write, 5)]),
    );
    expect([outcomesOf(own), outcomesOf(writes)]).toEqual([{ ok: 1_000, OverloadedError: 1 }, { ok: 5 }]);
  });

  it("a client repeats its actions, so its burst passes", async () => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory, BOUND);
    const write = await cluster.connect(cluster.members);
    expect(outcomesOf(await cluster.drive(new Load(cluster).burst(write, 3 * CAPACITY)))).toEqual({ ok: 3 * CAPACITY });
  });
});
