import { NEVER } from "rxjs";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { ofType, onSchedule, whileLeader, withSessions } from "../../../lib/index.js";
import type { SessionCommand, SessionResult } from "../../../lib/store/sessions/session-command.js";
import { ListMachine } from "../../support/list-machine.js";
import { holdsLease, type Member, ThreadedCluster } from "../../support/threaded-cluster.js";

type Command = SessionCommand<string>;
type Result = SessionResult<number>;

/** Longer than an election. */
const BLOCK_MS = 5000;

describe.each([true, false])("the lease of a node with isolate: %s", (isolate) => {
  let cluster: ThreadedCluster<Command, Result>;
  let leader: Member<Command, Result>;
  /** The jobs that have started and ended. */
  let log: string[];

  beforeEach(async () => {
    const settings = () => ({ stateMachine: withSessions(new ListMachine(), { resultCodec: msgpackCodec<number>() }) });
    cluster = new ThreadedCluster({ isolate, settings });
    [leader] = await cluster.start();
    log = [];
  });

  function runJob(name: string, work = (): void => undefined): void {
    whileLeader(leader.node, ({ signal }) => {
      log.push(`${name} starts`);
      signal.addEventListener("abort", () => log.push(`${name} ends`));
      work();
      return NEVER;
    }).subscribe();
  }

  /** The application computes for a long time, and the other nodes elect a leader meanwhile. */
  function fallBehind(): void {
    cluster.network.isolate(leader.node.id);
    leader.application.block(BLOCK_MS);
  }

  it("starts a job after the listeners have learned of its leadership", async () => {
    const { node } = cluster.members.find((member) => member !== leader) as Member<Command, Result>;
    node.events.pipe(ofType("LeadershipEstablished", "LeaseChanged")).subscribe(({ type }) => log.push(type));
    whileLeader(node, () => (log.push("job starts"), NEVER)).subscribe();
    void leader.node.transferLeadership(node.id);
    await cluster.clock.advance(1000);
    expect([log.length, log.at(-1)]).toEqual([3, "job starts"]);
  });

  it("keeps a job running for as long as it is renewed", async () => {
    runJob("job");
    await cluster.clock.advance(5000);
    expect(log).toEqual(["job starts"]);
  });

  it("lets no job start after it has expired, although the metrics still show it", async () => {
    fallBehind();
    runJob("job");
    expect(holdsLease(leader)).toBe(true);
    await cluster.clock.advance(BLOCK_MS + 1000);
    expect(log).toEqual([]);
  });

  it("lets no second job start if the first has outlasted it", async () => {
    leader.node.stepDown();
    await cluster.until(() => !holdsLease(leader) && cluster.members.some(holdsLease));
    await cluster.clock.advance(3000);
    runJob("first", fallBehind);
    runJob("second");
    void leader.node.transferLeadership(leader.node.id);
    await cluster.clock.advance(BLOCK_MS + 1000);
    expect(log).toEqual(["first starts", "first ends"]);
  });

  it("lets no slot start if it has expired since the start of the slot was recorded", async () => {
    const { node, application } = leader;
    const onError = (error: unknown): unknown => log.push(String(error));
    const propose: typeof node.propose = async (command, options) => {
      const applied = await node.propose(command, options);
      if (command.type === "startSlot" && log.length === 1) fallBehind();
      return applied;
    };
    const watched = {
      events: node.events,
      metrics: node.metrics,
      serverMetrics: node.serverMetrics,
      internals: node.internals,
      propose,
    };
    onSchedule(watched, "* * * * * *", () => log.push("slot"), { clock: application, onError });
    await cluster.clock.advance(2000 + BLOCK_MS + 1000);
    expect(log).toEqual(["slot"]);
    expect(holdsLease(leader)).toBe(false);
  });

  if (isolate)
    it("ends a job by the application's own timer before another node leads, even if the thread is silent", async () => {
      runJob("job");
      await cluster.clock.advance(3000);
      leader.worker.freeze();
      await cluster.until(() => log.length === 2, 500);
      expect(log).toEqual(["job starts", "job ends"]);
      expect(cluster.members.filter(holdsLease)).toEqual([leader]); // by its stale metrics
    });
});
