import { openTestStores } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";

async function open() {
  const cluster = await openTestStores({ reducer: (count: number, _: string) => count + 1, initial: 0 });
  const client = await cluster.connect();
  const hasStream = ({ metrics }: (typeof cluster.members)[number]) => metrics.value.application?.streams === 1;
  await cluster.advance(1_000);
  const member = defined(cluster.members.find(hasStream));
  const leader = defined(cluster.members.find((each) => each !== member));
  if (leader.metrics.value.role !== "leader") await leader.node.transferLeadership(leader.node.id);
  async function write(seconds: number) {
    for (let second = 0; second < seconds; second += 1) {
      await leader.dispatch("x");
      await cluster.advance(1_000);
    }
  }
  const dropEntries = () =>
    cluster.network.intercept((_from, to, { type }) =>
      to === member.node.id && (type === "append" || type === "installSnapshot") ? "drop" : "deliver",
    );
  return { cluster, client, member, leader, write, dropEntries, isThere: () => hasStream(member) };
}

test("a client leaves a member that has been behind for 30 s", async () => {
  const world = await open();
  await using cluster = world.cluster;
  world.dropEntries();
  await world.write(20);
  expect([world.client.state.value, world.isThere()]).toEqual([0, true]);
  await world.write(20);
  expect([world.client.state.value, world.isThere()]).toEqual([40, false]);
  cluster.network.intercept(null);
});

test("a client leaves a member that is always 10 s behind", async () => {
  const world = await open();
  await using cluster = world.cluster;
  cluster.network.intercept((_from, to, { type }) =>
    to === world.member.node.id && type === "append" ? { delayMs: 10_000 } : "deliver",
  );
  await world.write(45);
  expect([world.client.state.value, world.isThere()]).toEqual([45, false]);
});

test("a client stays with a member that is behind for 15 s at a time, and is never stale", async () => {
  const world = await open();
  await using cluster = world.cluster;
  const connections: string[] = [];
  world.client.connection.subscribe((each) => connections.push(each));
  for (let round = 0; round < 3; round += 1) {
    world.dropEntries();
    await world.write(15);
    cluster.network.intercept(null);
    await world.write(2);
  }
  expect([world.client.state.value, world.isThere(), connections]).toEqual([51, true, ["live"]]);
});

test("a member without streams reads nothing", async () => {
  const world = await open();
  await using cluster = world.cluster;
  await world.client.stop();
  await cluster.advance(1_000);
  const { readsServed } = world.member.metrics.value.counters;
  await cluster.advance(20_000);
  expect(world.member.metrics.value.counters.readsServed).toBe(readsServed);
});
