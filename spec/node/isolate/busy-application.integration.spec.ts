import { NEVER } from "rxjs";
import { OverloadedError, type RaftEvent, type RaftMetrics, reduceMetrics, whileLeader } from "../../../lib/index.js";
import { holdsLease, listen, type Member, ThreadedCluster } from "../../support/threaded-cluster.js";

let cluster: ThreadedCluster;

/** Proposes one command after another. */
async function write({ node }: Member, count: number): Promise<void> {
  for (let i = 0; i < count; i += 1) await cluster.result(node.propose("x"));
}

/** Expects the events to follow `before` without a gap, and to lead to the node's current metrics. */
function expectComplete({ node }: Member, before: RaftMetrics, events: readonly RaftEvent[]): void {
  expect(events.map(({ seq }) => seq)).toEqual(events.map((_, at) => before.seq + at + 1));
  expect(events.reduce(reduceMetrics, before)).toEqual(node.metrics.value);
}

const caughtUp = ({ node }: Member, events: readonly RaftEvent[]): Promise<void> =>
  cluster.until(() => events.at(-1)?.seq === node.metrics.value.seq);

describe("a slow listener", () => {
  let leader: Member;
  let follower: Member;
  let before: RaftMetrics;
  let events: RaftEvent[];
  let costMs: number;

  /** Leaves the leader's listener with more than 10 s of work. */
  async function open(options: ConstructorParameters<typeof ThreadedCluster<string, number>>[0] = {}): Promise<void> {
    cluster = new ThreadedCluster(options);
    [leader, follower] = await cluster.start();
    before = leader.node.metrics.value;
    costMs = 50;
    events = listen(leader, () => costMs);
    await write(leader, 40);
    expect(backlog()).toBeGreaterThan(200);
  }

  const backlog = (): number => leader.node.metrics.value.seq - (events.at(-1)?.seq ?? 0);

  it("is overtaken by answers and metrics, and still gets every event", async () => {
    await open();
    let shown = before;
    leader.node.metrics.subscribe((metrics) => (shown = metrics));
    const { index } = await cluster.result(leader.node.propose("last"), 500);
    expect(await cluster.result(leader.node.read("all"), 500)).toHaveLength(41);
    await cluster.until(() => shown.applied.index === index, 500);
    expect(backlog()).toBeGreaterThan(200);
    costMs = 1;
    await caughtUp(leader, events);
    expectComplete(leader, before, events);
  });

  it("is overtaken by the end of a job, which comes before the next leader's job starts", async () => {
    await open();
    const log: string[] = [];
    for (const { node } of [leader, follower])
      whileLeader(node, ({ signal }) => {
        log.push(`${node.id} starts`);
        signal.addEventListener("abort", () => log.push(`${node.id} ends`));
        return NEVER;
      }).subscribe();
    await cluster.result(follower.node.transferLeadership(follower.node.id), 1000);
    await cluster.until(() => log.length === 3, 1000);
    expect(log).toEqual([`${leader.node.id} starts`, `${leader.node.id} ends`, `${follower.node.id} starts`]);
    expect(events.map(({ type }) => type)).not.toContain("LeadershipTransferStarted");
  });

  it("does not hand its backlog to a late subscriber, whose first event follows `metrics.value`", async () => {
    await open();
    const current = leader.node.metrics.value;
    const late = listen(leader);
    await write(leader, 1);
    costMs = 1;
    await caughtUp(leader, late);
    expectComplete(leader, current, late);
    expectComplete(leader, before, events);
  });

  it("gets its last event before `stop()` resolves", async () => {
    await open();
    await cluster.result(leader.node.stop());
    expect(events.at(-1)?.type).toBe("NodeStopped");
    expectComplete(leader, before, events);
  });

  it("at the bound of its backlog makes the node refuse calls and hand over, until it has caught up", async () => {
    await open({ bounds: { holdBytes: 80_000 } });
    const { node } = leader;
    await expect(write(leader, 100)).rejects.toBeInstanceOf(OverloadedError);
    await expect(cluster.result(node.read("all"))).rejects.toBeInstanceOf(OverloadedError);
    await cluster.until(() => node.metrics.value.unfitReason === "applicationBehind");
    await cluster.until(() => node.metrics.value.role === "follower" && cluster.members.some(holdsLease));
    costMs = 1;
    await cluster.until(() => node.metrics.value.unfitReason === null);
    await write(leader, 1);
    await caughtUp(leader, events);
    expectComplete(leader, before, events);
  });
});

describe("a blocked application that listens to no events", () => {
  const positions = ({ node }: Member): object => {
    const { lastLog, persisted, committed, applied } = node.metrics.value;
    return { lastLog, persisted, committed, applied };
  };

  it("builds no backlog, so two such followers don't stop the writes", async () => {
    cluster = new ThreadedCluster({ bounds: { holdBytes: 80_000 } });
    const [leader, ...followers] = await cluster.start();
    const before = followers.map(({ node }) => node.metrics.value.seq);
    for (const { application } of followers) application.freeze();
    await write(leader, 400);
    for (const { application } of followers) application.thaw();
    await cluster.clock.advance(300);
    for (const [at, follower] of followers.entries()) {
      expect(positions(follower)).toEqual(positions(leader));
      expect(follower.node.metrics.value.seq - (before[at] ?? 0)).toBeLessThan(50);
    }
  });

  it.each(["leader", "follower"])("as %s gives a new listener events that cover every entry once", async (role) => {
    cluster = new ThreadedCluster({ bounds: { holdBytes: 80_000 } });
    const [leader, follower, third] = await cluster.start();
    const blocked = role === "leader" ? leader : follower;
    const before = blocked.node.metrics.value;
    blocked.application.freeze();
    await write(third, 60);
    const events = listen(blocked);
    await write(third, 5);
    blocked.application.thaw();
    await cluster.clock.advance(300);

    expectComplete(blocked, before, events);
    expect(positions(blocked)).toEqual(positions(third));
    let [last, committed] = [before.lastLog.index, before.committed.index];
    for (const event of events) {
      if (event.type === "LatestLog") {
        expect([event.first, event.count]).toEqual([last + 1, event.logId.index - last]);
        last = event.logId.index;
      } else if (event.type === "CommitAdvanced") {
        expect([event.from, event.to.index <= last]).toEqual([committed, true]);
        committed = event.to.index;
      }
    }
    expect(events.filter(({ type }) => type === "LatestLog").length).toBeLessThan(15);
  });

  it("gets every single event if it does listen", async () => {
    cluster = new ThreadedCluster({ bounds: { holdBytes: 80_000 } });
    const [leader, follower] = await cluster.start();
    const events = listen(follower);
    follower.application.freeze();
    await write(leader, 60);
    follower.application.thaw();
    await cluster.clock.advance(300);
    expect(events.filter(({ type }) => type === "LatestLog")).toHaveLength(60);
  });
});

describe("a command", () => {
  it("crosses to the node's thread once, and only a few numbers come back", async () => {
    cluster = new ThreadedCluster();
    const [{ node, application, worker }] = await cluster.start();
    const [sent, received] = [worker.receivedBytes, application.receivedBytes];
    for (let i = 0; i < 20; i += 1) await cluster.result(node.propose("x".repeat(10_000)));
    expect((worker.receivedBytes - sent) / 20).toBeLessThan(10_100);
    expect((application.receivedBytes - received) / 20).toBeLessThan(150);
  });
});

describe("a hung application on the node with the highest priority", () => {
  it("gives up the leadership once, and takes it back only when it answers again", async () => {
    cluster = new ThreadedCluster({ bounds: { hungMs: 1500 } });
    const [favourite, other] = await cluster.start();
    const { id } = favourite.node;
    const nodes = { [id]: { address: `${id}:1`, priority: 1 } };
    await cluster.result(favourite.node.changeMembership({ voters: ["a", "b", "c"], nodes }));
    const events = listen(other);
    const leaders = (): boolean[] =>
      events.flatMap((each) => (each.type === "NewLeader" ? [each.leaderId === id] : []));
    favourite.application.freeze();
    await cluster.clock.advance(20_000);
    expect(leaders()).toEqual([false]);
    favourite.application.thaw();
    await cluster.clock.advance(5000);
    expect(leaders()).toEqual([false, true]);
  });
});
