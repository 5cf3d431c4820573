import { scratchDirectories } from "../../sqlite/support.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { BusyCluster } from "./busy-cluster.js";
import { Load, longestMs, outcomesOf } from "./load.js";
import { holdByPut } from "./put-holder.js";

const emptyDirectory = scratchDirectories();

type Side = "members" | "clients";
type Row = [holders: Side | "PUT", writers: Side | "one client", ttlMs: number, phase: number];

async function takeLocks(cluster: BusyCluster, holders: Row[0], ttlMs: number) {
  if (holders === "PUT")
    return cluster.drive(Promise.all(cluster.members.map(({ id }) => holdByPut(cluster, id, ttlMs))));
  const locks = [];
  for (const member of cluster.members) {
    const holder = holders === "members" ? defined(member.store) : await cluster.openClient(cluster.members, false);
    locks.push(await cluster.drive(holder.lock(member.id, { ttlMs })));
  }
  return locks;
}

/** @param phase when the overload begins, as a share of the time between two renewals. */
async function outlast(...[holders, through, ttlMs, phase]: Row): Promise<void> {
  await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
  const writers = through === "one client" ? [await cluster.connect(cluster.members)] : await cluster.writers(through);
  const locks = await takeLocks(cluster, holders, ttlMs);
  await cluster.drive(cluster.sleep((phase * ttlMs) / 3));
  await cluster.drive(new Load(cluster).offer(writers, 3, 1.5 * ttlMs, { timeoutMs: ttlMs / 5 }));
  expect(cluster.shed).toBeGreaterThan(0);
  expect(locks.map(({ held }) => held)).toEqual([true, true, true]);
}

describe("locks outlast three times the capacity if the time limit of the writes is a fifth of their TTL", () => {
  const title = "held by %s, with writes through %s, a TTL of %d ms, and the phase %d";
  test.each<Row>([
    ["members", "members", 5_000, 0.5],
    ["clients", "clients", 5_000, 0.3],
    ["clients", "one client", 5_000, 0.2],
    ["PUT", "members", 10_000, 0.5],
  ])(title, outlast);

  // A renewal by `PUT` waits in the queue. The manual makes no promise for it below the default TTL, or with a single client.
  const rows = (["members", "clients", "PUT"] as const).flatMap((holders) =>
    (["members", "clients", "one client"] as const).flatMap((through) =>
      (holders !== "PUT" ? [5_000, 10_000, 50_000] : through === "one client" ? [] : [10_000, 50_000]).flatMap(
        (ttlMs) => [0, 0.25, 0.5, 0.75].map((at): Row => [holders, through, ttlMs, at]),
      ),
    ),
  );
  const phases = [5_000, 10_000].flatMap((ttlMs) =>
    Array.from({ length: 20 }, (_, at) => (at + 0.5) / 20).flatMap((at): Row[] => [
      ["clients", "clients", ttlMs, at],
      ["clients", "one client", ttlMs, at],
      ["members", "one client", ttlMs, at],
    ]),
  );
  long(test.each([...rows, ...phases]))(title, outlast);
});

describe("a held lock brings no refusal to cheap writes behind costly ones", () => {
  test.each<[Side, number]>([
    ["members", 2_000],
    ["clients", 4_000],
  ])("if %s hold it, and the time limit is %d ms", async (holders, timeoutMs) => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
    const locks = await takeLocks(cluster, holders, 10_000);
    const load = new Load(cluster);
    const offer = (weight: number, factor: number, ms: number) =>
      load.offer([cluster.weighted(cluster.leader.write, weight)], factor, ms, { timeoutMs });
    await cluster.drive(Promise.all([offer(1, 3, 0.4 * timeoutMs), offer(0.002, 10, 2 * timeoutMs)]));
    expect(outcomesOf(load.calls)).toEqual({ ok: load.calls.length });
    expect(longestMs(load.calls)).toBeGreaterThan(0.75 * timeoutMs);
    expect(locks.map(({ held }) => held)).toEqual([true, true, true]);
  });
});

describe("a client's lock brings no refusal to writes that just meet a time limit of a quarter of its TTL", () => {
  test.each<Side>(["members", "clients"])("with writes through %s", async (through) => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
    const writers = await cluster.writers(through);
    const locks = await takeLocks(cluster, "clients", 10_000);
    const [load, timeoutMs] = [new Load(cluster), 2_500];
    // The queue grows slowly, so that writes still arrive when others have waited for most of their limit.
    await cluster.drive(load.offer(writers, 1.25, 3.4 * timeoutMs, { timeoutMs }));
    await cluster.drive(cluster.sleep(timeoutMs));
    expect(outcomesOf(load.calls)).toEqual({ ok: load.calls.length });
    expect(longestMs(load.calls)).toBeGreaterThan(0.9 * timeoutMs);
    expect(locks.map(({ held }) => held)).toEqual([true, true, true]);
  });
});

it("a queue brings no further renewals", async () => {
  await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
  const { leader } = cluster;
  await cluster.drive(defined(leader.store).lock("job"));
  const [load, before] = [new Load(cluster), leader.metrics.value.lastLog.index];
  await cluster.drive(load.loop([leader.write], 1_000, 10_000));
  expect(leader.metrics.value.lastLog.index - before - load.calls.length).toBe(3);
});
