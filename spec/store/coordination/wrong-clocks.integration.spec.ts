import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { ConfigError, cronCoordinator, msgpackCodec, onSchedule, withSessions } from "../../../lib/index.js";
import { opsHandler } from "../../../lib/ops/http/index.js";
import { MemoryCluster, outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster } from "../../support/store-cluster.js";

const YEAR_MS = 365 * 86_400_000;

const fireOf = (cluster: StoreCluster, aheadMs = 0): string =>
  `billing:${new Date(cluster.clock.wallTime() + aheadMs).toISOString()}`;

/** Posts to the `opsHandler` of a member, while the cluster's time passes. */
async function reset(
  cluster: Pick<StoreCluster, "clock">,
  { store }: { store: object },
  body: object,
  role: "admin" | "write" = "admin",
) {
  const server = createServer(opsHandler(store as never, { authorize: () => role })).listen(0, "127.0.0.1");
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/reset-schedule`;
  const posting = fetch(url, { method: "POST", body: JSON.stringify(body) }).then(async (response) => ({
    status: response.status,
    text: await response.text(),
  }));
  const outcome = outcomeOf(posting);
  while (outcome.state === "pending") await cluster.clock.advance(0);
  server.close().closeAllConnections();
  return posting;
}

describe("a time far ahead of the members' clocks", () => {
  test("is refused, so that a user can't silence the service's task", async () => {
    const cluster = await StoreCluster.started();
    const user = await cluster.connect({ hasState: false, grant: { user: "ann", locks: true } });
    const asking = cluster.run(cronCoordinator(user.store).shouldRun(fireOf(cluster, 301_000)));
    await expect(asking).rejects.toThrow(ConfigError);
    await expect(asking).rejects.toThrow(/"node-cron\/billing".* at most 5 minutes after .* correct the clocks/);
    expect(await cluster.run(cronCoordinator(cluster.member("a").store).shouldRun(fireOf(cluster)))).toBe(true);
  });

  test("is refused at once although a member is down", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.connect({ hasState: false });
    cluster.crash((await cluster.follower()).id);
    await expect(cluster.run(cronCoordinator(store).shouldRun(fireOf(cluster, YEAR_MS)), 100)).rejects.toThrow(
      ConfigError,
    );
  });

  test("is taken by another member, if only the first one's clock is behind", async () => {
    const cluster = await StoreCluster.started();
    cluster.member("a").clock.wallOffsetMs = -YEAR_MS;
    const { store } = await cluster.connect({ hasState: false });
    expect(await cluster.run(cronCoordinator(store).shouldRun(fireOf(cluster)))).toBe(true);
  });

  test("makes a replica report it, and leave the schedule to another until its clock is right", async () => {
    const cluster = await StoreCluster.started();
    const [wrong, right] = [await cluster.connect(), await cluster.connect()];
    const [runs, errors]: [string[], unknown[]] = [[], []];
    const start = (name: string, { store }: typeof wrong) =>
      onSchedule(store, "* * * * * *", () => runs.push(name), {
        name: "tick",
        anywhere: true,
        onError: (e) => errors.push(e),
      });
    wrong.clock.wallOffsetMs = YEAR_MS;
    start("wrong", wrong);
    await cluster.clock.advance(500);
    expect(errors.map(String)).toEqual([expect.stringContaining("correct the clocks")]);
    const other = start("right", right);
    await cluster.clock.advance(3_000);
    wrong.clock.wallOffsetMs = 0;
    await cluster.run(other.stop());
    await cluster.until(() => runs.length === 4, 5_000);
    expect(runs).toEqual(["right", "right", "right", "wrong"]);
  });
});

describe("a schedule that a member's wrong clock has silenced", () => {
  test("is reported by node-cron's coordinator, and runs again after a reset", async () => {
    const cluster = await StoreCluster.started();
    const wrong = cluster.member("a");
    wrong.clock.wallOffsetMs = YEAR_MS;
    await cluster.run(cronCoordinator(wrong.store).shouldRun(fireOf(cluster, YEAR_MS)));
    const ask = (): Promise<boolean> =>
      cluster.run(cronCoordinator(cluster.member("b").store).shouldRun(fireOf(cluster)));
    await expect(ask()).rejects.toMatchObject({ reason: "clock", message: expect.stringContaining("reset-schedule") });
    expect(await reset(cluster, cluster.member("c"), { name: "node-cron/billing" })).toMatchObject({ status: 200 });
    await cluster.clock.advance(1_000);
    expect(await ask()).toBe(true);
  });

  test("goes on in its running job after a reset, with the first slot after that", async () => {
    const cluster = await StoreCluster.started();
    const leader = await cluster.leader();
    const { store, clock } = leader;
    await cluster.run(store.node.propose({ type: "openSchedule", name: "s", slot: clock.wallTime() + YEAR_MS }));
    const [slots, errors]: [number[], unknown[]] = [[], []];
    const options = { name: "s", clock, onError: (error: unknown) => errors.push(error) };
    onSchedule(store, "* * * * * *", ({ slot }) => slots.push(slot.getTime()), options);
    await cluster.clock.advance(25_000);
    expect([slots, errors]).toMatchObject([[], [{ reason: "clock" }]]);
    const { resetAt } = JSON.parse((await reset(cluster, leader, { name: "s" })).text) as { resetAt: number };
    await cluster.until(() => slots.length > 0, 10_000);
    expect(slots[0]).toBe(resetAt - (resetAt % 1_000) + 1_000);
  });
});

test.each([
  [{ name: "nobody" }, "admin", 404, "has no schedule"],
  [{}, "admin", 400, "name is missing"],
  [{ name: "" }, "admin", 400, "the name of a schedule"],
  [{ name: "s" }, "write", 403, "admin"],
] as const)("a reset of %j by the role %s gets status %d", async (body, role, status, text) => {
  const cluster = await StoreCluster.started();
  expect(await reset(cluster, cluster.member("a"), body, role)).toEqual({
    status,
    text: expect.stringContaining(text),
  });
});

test("a reset is refused if a wrapper has never met its kind of command", async () => {
  const cluster = new MemoryCluster<object, unknown>({
    isFounded: false,
    wrap(list) {
      const inner = withSessions(list, { resultCodec: msgpackCodec<number>() });
      return Object.assign(inner, { apply: inner.apply.bind(inner) });
    },
  });
  for (const id of cluster.ids) await cluster.start(id);
  const { node } = await cluster.leader();
  outcomeOf(node.propose({ type: "openSchedule", name: "s", slot: 1 }));
  await cluster.advance(100);
  expect(await reset(cluster, { store: node }, { name: "s" })).toMatchObject({
    status: 409,
    text: expect.stringContaining("wrapper or codec may not know the command"),
  });
});
