import type { RaftEvent } from "../../../lib/index.js";
import { MemoryCluster, type NodeSettings } from "../../support/memory-cluster.js";
import { throttle } from "../../support/slow-link.js";

const TIMEOUTS = { heartbeatIntervalMs: 1_000, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 };
const KB = 1_000;

async function open(settings: NodeSettings = {}) {
  const cluster = await MemoryCluster.started({ settings: { ...TIMEOUTS, ...settings } });
  const leader = await cluster.leader();
  const [other = "", slow = ""] = cluster.others(leader).map(({ id }) => id);
  /** Writes this much in each second. */
  async function write(seconds: number, bytes = 10 * KB, id = leader.id) {
    for (let second = 0; second < seconds; second += 1) {
      const written = bytes > 0 && cluster.node(id).propose("x".repeat(bytes));
      await cluster.advance(1_000);
      await written;
    }
  }
  async function compact() {
    const [{ last }] = await Promise.all([leader.node.takeSnapshot(), cluster.advance(1_000)]);
    leader.node.compactLog(last.index);
  }
  const listed = () => leader.node.metrics.value.problems?.map(({ code, message }) => `${code}: ${message}`);
  const isReport = (event: RaftEvent) => event.type === "ProblemsReported" && event.code === "memberBehind";
  const reports = () => cluster.runs.flatMap(({ events }) => events.filter(isReport));
  const lag = () => leader.node.metrics.value.applied.index - cluster.node(slow).metrics.value.applied.index;
  const behind = [expect.stringContaining(`memberBehind: ${slow} doesn't keep up with its leader ${leader.id}`)];
  await write(10);
  return { cluster, leader, other, slow, write, compact, listed, reports, lag, behind };
}

describe("the leader lists a member within a minute", () => {
  test.each([0.1, 0.5, 0.75])("whose link carries %p of the writes, until it has caught up", async (share) => {
    const { cluster, slow, write, listed, reports, lag, behind } = await open();
    throttle(cluster, slow, share * 10 * KB);
    await write(60);
    expect(listed()).toEqual(behind);
    await write(5, 0);
    expect([lag() > 0, listed()]).toEqual([true, behind]);
    await write(600 * (1 - share) + 10, 0);
    expect([lag(), listed(), reports().length]).toEqual([0, [], 2]);
  });

  test("whose slow link also breaks for 3 s in every 15 s", async () => {
    const { cluster, slow, write, listed, reports, behind } = await open();
    throttle(cluster, slow, KB);
    for (let round = 0; round < 6; round += 1) {
      cluster.network.isolate(slow);
      await write(3);
      cluster.network.heal();
      await write(12);
      if (round >= 3) expect([listed(), reports().length]).toEqual([behind, 1]);
    }
  });

  test("that needs minutes for one burst", async () => {
    const { cluster, slow, write, listed, behind } = await open();
    throttle(cluster, slow, 10 * KB);
    await write(5, 300 * KB);
    await write(55, 0);
    expect(listed()).toEqual(behind);
  });

  test("whose disk hangs", async () => {
    const { cluster, slow, write, listed, behind } = await open();
    cluster.disk(slow).holdSync();
    await write(60);
    expect(listed()).toEqual(behind);
  });

  test.each([0, 100])("that is silent on a transport without connections (%p bytes a second)", async (bytes) => {
    const { cluster, slow, write, listed } = await open();
    cluster.network.intercept((from, to) => (from === slow || to === slow ? "drop" : "deliver"));
    await write(25, bytes);
    expect(listed()).toEqual([]);
    await write(15, bytes);
    expect(listed()).toEqual([expect.stringContaining(`memberBehind: ${slow} doesn't answer its leader`)]);
    cluster.network.intercept(null);
    await write(5, bytes);
    expect(listed()).toEqual([]);
  });

  test("that falls further behind after a restart", async () => {
    const { cluster, slow, write, listed, behind } = await open();
    cluster.crash(slow);
    await write(20);
    throttle(cluster, slow, 5 * KB);
    await cluster.start(slow);
    await write(60);
    expect(listed()).toEqual(behind);
  });

  test("whose snapshot gets no further", async () => {
    const { cluster, slow, write, compact, listed, behind } = await open();
    cluster.crash(slow);
    await write(5, 300 * KB);
    await compact();
    cluster.network.intercept((_from, _to, message) =>
      message.type === "installSnapshot" && message.offset > 0 ? "drop" : "deliver",
    );
    await cluster.start(slow);
    await write(60, 0);
    expect(listed()).toEqual(behind);
  });
});

test("the leader lists a majority that gets no entries, although nothing more is committed", async () => {
  const { cluster, leader, listed } = await open();
  cluster.network.intercept((_from, _to, message) =>
    message.type === "append" && message.entries.length > 0 ? "drop" : "deliver",
  );
  await Promise.allSettled([leader.node.propose("x"), cluster.advance(45_000)]);
  expect(listed()).toEqual([expect.stringContaining("memberBehind"), expect.stringContaining("memberBehind")]);
});

describe("a member that gains, but is still behind five minutes after its return, is listed", () => {
  async function returning() {
    const opened = await open({ heartbeatIntervalMs: 500, maxAppendBytes: 20 * KB, maxInflightBytes: 20 * KB });
    const { cluster, slow, write } = opened;
    cluster.crash(slow);
    await write(200);
    throttle(cluster, slow, 11 * KB);
    await cluster.start(slow);
    return opened;
  }

  test("until it has caught up", async () => {
    const { cluster, write, listed, reports, behind } = await returning();
    await write(290);
    expect(reports()).toEqual([]);
    await write(20);
    expect(listed()).toEqual(behind);
    cluster.network.intercept(null);
    await write(15);
    expect(listed()).toEqual([]);
  });

  test("by each leader, even if none leads for more than 24 seconds", async () => {
    const { cluster, leader, other, slow, write } = await returning();
    const listings: boolean[] = [];
    for (let round = 0; round < 16; round += 1) {
      const [from, to] = round % 2 === 0 ? [leader.id, other] : [other, leader.id];
      await Promise.all([cluster.node(from).transferLeadership(to), cluster.advance(1_000)]);
      await write(23, 10 * KB, to);
      listings.push(cluster.node(to).metrics.value.problems?.some(({ subject }) => subject === slow));
    }
    expect(listings).toEqual(listings.map((_, round) => 24 * (round + 1) > 300));
  });
});

describe("the leader never lists a member", () => {
  test("that catches up for minutes after a restart, even if the leader changes", async () => {
    const { cluster, leader, other, slow, write, reports, lag } = await open({ maxAppendBytes: 20 * KB });
    cluster.crash(slow);
    await write(100);
    throttle(cluster, slow, 15 * KB);
    await cluster.start(slow);
    await write(40);
    for (const [from, to] of [
      [leader.id, other],
      [other, leader.id],
    ] as const) {
      await Promise.all([cluster.node(from).transferLeadership(to), cluster.advance(10_000)]);
      await write(40);
    }
    expect(lag()).toBeGreaterThan(5);
    await write(200);
    expect([lag() <= 1, reports()]).toEqual([true, []]);
  });

  test("that replaces a lost disk, and receives snapshots for minutes", async () => {
    const { cluster, leader, slow, write, compact, reports, lag } = await open();
    await write(10, 300 * KB);
    await compact();
    cluster.crash(slow);
    cluster.empty(slow);
    throttle(cluster, slow, 20 * KB);
    await cluster.join(slow);
    await write(120, KB);
    expect(leader.node.metrics.value.replication[slow]?.state).toBe("snapshot");
    await compact(); // so the member needs a second snapshot
    await write(240, KB);
    expect(leader.node.metrics.value.counters.snapshotsSent).toBe(2);
    expect([lag() <= 1, reports()]).toEqual([true, []]);
  });

  test("that is known to be unreachable, or whose link is only long", async () => {
    const { cluster, leader, other, slow, write, listed, reports } = await open();
    cluster.network.setFaults({ delayMs: [800, 800] }, { from: leader.id, to: other });
    cluster.crash(slow);
    await write(90);
    expect([listed(), reports()]).toEqual([[expect.stringContaining("memberUnreachable")], []]);
  });
});

test("a former leader, and one that has removed the member, no longer list it", async () => {
  const { cluster, leader, other, slow, write, listed, behind } = await open();
  throttle(cluster, slow, KB);
  await write(60);
  expect(listed()).toEqual(behind);
  await Promise.all([leader.node.transferLeadership(other), cluster.advance(1_000)]);
  expect(listed()).toEqual([]);
  await write(60);
  const { metrics } = cluster.node(other);
  expect(metrics.value.problems).toMatchObject([{ code: "memberBehind", subject: slow }]);
  await Promise.all([cluster.node(other).changeMembership({ remove: [slow] }), cluster.advance(5_000)]);
  expect(metrics.value.problems).toEqual([]);
});
