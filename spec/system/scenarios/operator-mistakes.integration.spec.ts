import { rmSync } from "node:fs";
import { join } from "node:path";
import { commitHintOf, hintedCommit, isAnsweringHint } from "../../../lib/base/commit-hint.js";
import { severityOf } from "../../../lib/events/text.js";
import {
  type Clock,
  createRaftNode,
  msgpackCodec,
  type NodeId,
  openRaftNode,
  type RaftMetrics,
  type Storage,
  systemClock,
  type Transport,
  waitFor,
} from "../../../lib/index.js";
import { Readiness } from "../../../lib/ops/http/status-routes.js";
import { recoverLostMajority } from "../../../lib/ops/recovery/index.js";
import { createNode } from "../../../lib/node/node.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { MemoryStorage } from "../../../lib/node/storage/memory.js";
import { MemoryNetwork, MemoryTransport } from "../../../lib/node/transport/memory.js";
import { TcpTransport } from "../../../lib/node/transport/tcp.js";
import { FileCluster } from "../../support/file-cluster.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { ManualClock } from "../../support/manual-clock.js";
import { MemoryCluster, type NodeSettings } from "../../support/memory-cluster.js";
import { copyOf, restore, withOldDisks } from "../../support/operator-mistakes.js";
import "../../support/without-disk-threads.js";

const SECRET = "0123456789abcdef".repeat(4);

let cluster: MemoryCluster;

function wordsOf(...ids: NodeId[]): string[] {
  return ids.map((id) => cluster.run(id).machine.words.join(" "));
}

function metricsOf(id: NodeId): RaftMetrics {
  return cluster.node(id).metrics.value;
}

async function start(...ids: NodeId[]): Promise<void> {
  for (const id of ids) await cluster.start(id);
}

describe("a majority that starts from old copies of its disks", () => {
  afterEach(() => cluster.stop());

  /** Left to itself, the intact member would campaign long after the others. */
  const SLOW = { electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 };

  test.each(["abc", "cab", "acb"])("elects the intact member, in the order %s", async (order) => {
    cluster = await withOldDisks(["a", "b"]);
    for (const id of order.split("")) await cluster.start(id, id === "c" ? SLOW : {});
    expect((await cluster.leader()).id).toBe("c");
    await cluster.advance(500);
    expect(wordsOf("a", "b", "c")).toEqual(["first second", "first second", "first second"]);
  });

  test("elects no copy if only one copy has heard of the newer entry", async () => {
    cluster = await withOldDisks(["a", "b"]);
    await start("a", "c");
    cluster.crash("c");
    await start("b");
    await cluster.advance(20_000);
    expect(cluster.eventsOf("a", "VoteRejected").map(({ reason }) => reason)).toContain("lacksCommitted");
    expect(cluster.eventsOf("a", "VoteReceived").map(({ granted }) => granted)).toContain(true);
    expect(["a", "b"].flatMap((id) => cluster.eventsOf(id, "ElectionStarted"))).toEqual([]);
  });

  test("names the member that it waits for once, commits nothing, and goes on when that member is back", async () => {
    cluster = await withOldDisks(["a", "b"]);
    await start("a", "b", "c");
    const { committed } = metricsOf("c");
    cluster.crash("c");
    await cluster.advance(20_000);
    expect(cluster.eventsOf("a", "ElectionDelayed")).toMatchObject([{ member: "c", committed }]);
    expect(cluster.eventsOf("a", "CommitAdvanced")).toEqual([]);
    await start("c");
    await cluster.until(() => wordsOf("a", "b").every((words) => words === "first second"));
  });

  test("gives no advice if the wait is short", async () => {
    cluster = await withOldDisks(["a", "b"]);
    await start("a", "b");
    await cluster.start("c", SLOW);
    const eventsOf = (type: "VoteRejected" | "ElectionDelayed") =>
      ["a", "b"].flatMap((id) => cluster.eventsOf(id, type));
    await cluster.until(() =>
      eventsOf("VoteRejected").some((event) => "reason" in event && event.reason === "lacksCommitted"),
    );
    cluster.node("c").campaign();
    await cluster.advance(5_000);
    expect([metricsOf("a").leaderId, eventsOf("ElectionDelayed")]).toEqual(["c", []]);
  });

  describe("that were made before the intact member joined", () => {
    beforeEach(async () => {
      cluster = await MemoryCluster.started();
      await (await cluster.leader()).node.propose("first");
      await cluster.advance(300);
      const copies = ["a", "b"].map((id) => [id, copyOf(cluster.disk(id))] as const);
      await cluster.join("d");
      for (const change of [{ add: { d: "d:1" } }, { remove: ["c"] }])
        await Promise.all([cluster.node("a").changeMembership(change), cluster.advance(2_000)]);
      await Promise.all([cluster.node("a").propose("second"), cluster.advance(300)]);
      for (const id of "abcd") cluster.crash(id);
      for (const [id, copy] of copies) cluster.disks.set(id, copy);
      await cluster.start("d", { electionTimeoutMinMs: 10_000, electionTimeoutMaxMs: 11_000 });
      await start("a", "b");
    });

    test("elects that member", async () => {
      expect((await cluster.leader(["a", "b", "d"])).id).toBe("d");
      await cluster.advance(500);
      expect(wordsOf("a", "b")).toEqual(["first second", "first second"]);
    });

    test("waits for it only while it is connected", async () => {
      await cluster.advance(8_000);
      expect(cluster.eventsOf("a", "ElectionDelayed", "NewLeader")).toMatchObject([{ member: "d" }]);
      cluster.crash("d");
      await cluster.until(() => metricsOf("a").leaderId !== null, "a leader", 3_000);
    });
  });

  test("remembers the entry although the member has forgotten its commit index in a crash", async () => {
    cluster = await withOldDisks(["a", "b"]);
    await start("a", "b", "c");
    cluster.crash("c");
    cluster.disk("c").image.commit = null;
    await cluster.start("c", SLOW);
    expect((await cluster.leader()).id).toBe("c");
  });

  test("gives up on a member that is gone for good when it is restarted", async () => {
    cluster = await withOldDisks(["a", "b"]);
    await start("a", "b", "c");
    cluster.crash("c");
    for (const id of ["a", "b"]) await cluster.restart(id);
    await expect((await cluster.leader()).node.propose("third")).resolves.toMatchObject({ value: 2 });
  });

  test("does not wait for a member that it has never heard", async () => {
    cluster = await withOldDisks(["a", "b"]);
    await start("a", "b");
    await cluster.until(() => metricsOf("a").leaderId !== null, "a leader", 3_000);
  });

  describe.each(["whole", "compacted"])("and elects a leader before a member with a %s log returns", (log) => {
    test.each([
      ["an earlier term", 1],
      ["the same term", 0],
    ])("stops that member, whose writes are of %s, and leaves its data", async (_, termsAhead) => {
      cluster = await withOldDisks([]);
      const copies = ["a", "b"].map((id) => [id, copyOf(cluster.disk(id))] as const);
      await start("a", "b", "c");
      const { node } = await cluster.leader();
      for (const word of ["third", "fourth", "fifth"]) await node.propose(word);
      await cluster.advance(300);
      const { committed } = metricsOf("c");
      if (log === "compacted") cluster.node("c").compactLog((await cluster.node("c").takeSnapshot()).last.index);
      await cluster.advance(300);
      expect(cluster.disk("c").image.compacted.index).toBe(log === "compacted" ? committed.index : 0);
      for (const id of "abc") cluster.crash(id);
      for (const [id, copy] of copies) {
        copy.image.hardState = { term: committed.term - 1 + termsAhead, votedFor: null };
        cluster.disks.set(id, copy);
      }

      await start("a", "b");
      const leader = await cluster.leader(["a", "b"]);
      await leader.node.propose("other");
      expect(metricsOf(leader.id).term).toBe(committed.term + termsAhead);
      await start("c");
      await cluster.advance(1_000);
      expect(metricsOf("c").runningState).toBe("failed");
      expect(metricsOf("c").fatalError).toMatch(/old copies.*`rxraft recover --lost-majority` on c,/);
      expect(cluster.disk("c").image.lastLog).toMatchObject(committed);
      await expect(leader.node.propose("more")).resolves.toMatchObject({ value: 4 });
    });
  });
});

describe("a hint of an entry that no log has", () => {
  beforeEach(async () => {
    cluster = await MemoryCluster.started({ ids: ["a", "b", "c", "d"] });
    await cluster.leader();
  });
  afterEach(() => cluster.stop());

  async function hint(from: NodeId, history: number): Promise<void> {
    for (const id of ["a", "b", "c"]) {
      const { transport } = cluster.run(id).options;
      if (!(transport instanceof MemoryTransport)) throw new Error("the cluster uses another transport");
      transport.receive(from, { ...commitHintOf({ index: 1e6, term: 1e6 }), history });
    }
    await cluster.advance(300);
  }

  async function electsAgain(): Promise<boolean> {
    const leader = await cluster.leader();
    const { term } = leader.node.metrics.value;
    leader.node.stepDown();
    await cluster.advance(10_000);
    return metricsOf("a").term > term && metricsOf("a").leaderId !== null;
  }

  test.each([
    ["a member", "d", 1, false],
    ["a server that is no member", "x", 1, true],
    ["a member's namesake in another history", "d", 2, true],
    ["a server without a history", "d", 0, true],
  ])("from %s", async (_, from, history, elects) => {
    await hint(from, history);
    expect(await electsAgain()).toBe(elects);
  });

  test("ends with the removal of its sender", async () => {
    await hint("d", 1);
    const { node } = await cluster.leader();
    if (node.id === "d") throw new Error("this seed elects the sender");
    await Promise.all([node.changeMembership({ remove: ["d"] }), cluster.advance(1_000)]);
    expect(await electsAgain()).toBe(true);
  });
});

describe("connected servers outside the configuration", () => {
  const FAR_AHEAD = { index: 1e6, term: 1e6 };
  beforeEach(async () => {
    cluster = await withOldDisks([]);
    await start("a", "b");
  });
  afterEach(() => cluster.stop());

  async function guest(nodeId: NodeId): Promise<MemoryTransport> {
    const { clusterId = "" } = (cluster.run("a").options.transport as MemoryTransport).identity ?? {};
    const transport = cluster.network.transport();
    await transport.start({ clusterId, nodeId });
    transport.setPeers(new Map([["a", "a:1"]]));
    return transport;
  }

  test.each([
    [16, 1, false],
    [17, 1, true],
    [1, 2, true],
  ])("count up to 16, and only in the same history: number %i of history %i", async (count, history, elects) => {
    const guests = await Promise.all(Array.from({ length: count }, (_, i) => guest(`g${i}`)));
    for (const each of guests) each.send("a", { ...commitHintOf(FAR_AHEAD), history });
    for (const each of guests.slice(0, -1)) await each.stop();
    await cluster.advance(3_000);
    expect(metricsOf("a").leaderId !== null).toBe(elects);
  });

  test("delay no election once the node has known a leader", async () => {
    const transport = await guest("x");
    transport.send("a", { ...commitHintOf(FAR_AHEAD), history: 1 });
    await start("c");
    const { id } = await cluster.leader();
    await cluster.advance(300);
    transport.send("a", { ...commitHintOf(FAR_AHEAD), history: 1 });
    cluster.crash(id);
    await cluster.until(() => ![null, id].includes(metricsOf("a").leaderId), "the next leader", 3_000);
  });

  test("get an answer if they are behind, because their old disks may list them as voters", async () => {
    await cluster.leader();
    await cluster.advance(300);
    const transport = await guest("x");
    const hints: unknown[] = [];
    transport.messages.subscribe(({ message }) => hints.push(hintedCommit(message)));
    transport.send("a", { ...commitHintOf({ index: 1, term: 1 }), history: 1 });
    expect(hints).toEqual([metricsOf("a").committed]);
  });
});

test("a hint that is behind gets an answer, unless it is an answer itself", async () => {
  cluster = await MemoryCluster.started({ ids: ["a", "b", "c"] });
  await cluster.leader();
  await cluster.advance(1_000);
  const transport = cluster.run("a").options.transport as MemoryTransport;
  const send = jest.spyOn(transport, "send");
  for (const isAnswer of [false, true])
    transport.receive("b", { ...commitHintOf({ index: 0, term: 0 }, isAnswer), history: 1 });
  await cluster.advance(300);
  const hints = send.mock.calls.filter(([, message]) => hintedCommit(message) !== null);
  await cluster.stop();
  expect(hints.map(([to, message]) => [to, isAnsweringHint(message)])).toEqual([["b", true]]);
});

describe("a sole founder", () => {
  /** A storage that does not say that it is in memory. */
  const durable = (storage: MemoryStorage): Storage => Object.assign(storage, { isInMemory: false });
  const reachable = (transport: Transport): Transport => Object.assign(transport, { acceptsOtherMachines: true });
  /** Unlike `createRaftNode`, this takes a test's clock for the machine's. */
  const asInProduction: typeof createRaftNode = (options) =>
    createNode({ ...options, commandCodec: msgpackCodec() } as never);
  /** Some of these nodes have an open port. */
  let warnings: jest.SpyInstance;
  beforeEach(() => (warnings = jest.spyOn(process, "emitWarning").mockImplementation()));
  afterEach(() => warnings.mockRestore());

  /** When a node without data founds its cluster, in ms after its start. */
  async function foundsAfterMs(storage: Storage, transport: Transport, settings: NodeSettings = {}): Promise<number> {
    const clock = new ManualClock();
    const startedAt = clock.now();
    let foundedAt = Infinity;
    const node = asInProduction({
      ...{ id: "a", peers: { a: "a:1" }, stateMachine: new ListMachine(), storage, transport, clock },
      founding: settings.founding ?? "auto",
      reporter: ({ type, at }) => void (type === "ClusterBootstrapped" && (foundedAt = at)),
    });
    await node.start();
    await Promise.all([settings.founding === "manual" && node.found(), clock.advance(3_000)]);
    await node.stop();
    return foundedAt - startedAt;
  }

  test("listens for two election timeouts, unless it is in memory, out of reach, or founded by hand", async () => {
    const network = new MemoryNetwork();
    const waits = [
      await foundsAfterMs(durable(new MemoryStorage()), reachable(network.transport())),
      await foundsAfterMs(new MemoryStorage(), reachable(network.transport())),
      await foundsAfterMs(durable(new MemoryStorage()), network.transport()),
      await foundsAfterMs(durable(new MemoryStorage()), reachable(network.transport()), { founding: "manual" }),
    ];
    expect(waits).toEqual([2_000, 0, 0, 0]);
  });

  test.each([
    ["0.0.0.0:0", null],
    ["127.0.0.1:0", ["a"]],
  ])("with files, at %s, starts with the voters %j", async (listen, voters) => {
    const root = temporaryDirectory();
    const node = asInProduction({
      ...{ id: "a", peers: { a: "127.0.0.1:1" }, stateMachine: new ListMachine(), clock: new ManualClock() },
      storage: new FileStorage({ path: join(root, "a") }),
      transport: new TcpTransport({ listen, secret: SECRET }),
      drainTimeoutMs: 0,
    });
    await node.start();
    const { effective } = node.metrics.value.membership;
    await node.stop();
    rmSync(root, { recursive: true });
    expect(effective.voters).toEqual(voters ?? []);
  });

  describe("with a clock of the program", () => {
    const standing: Clock = { ...systemClock, now: () => 0, schedule: () => () => undefined };
    const settings = { id: "a", peers: { a: "0.0.0.0:0" }, founding: "auto", drainTimeoutMs: 0 } as const;

    async function votersAfterStart(clock: Clock): Promise<readonly NodeId[]> {
      const adapters = { storage: durable(new MemoryStorage()), transport: reachable(new MemoryNetwork().transport()) };
      await using node = createRaftNode({ ...settings, ...adapters, clock, stateMachine: new ListMachine() });
      await node.start();
      return node.metrics.value.membership.effective.voters;
    }

    test.each([
      ["founds at once if the clock stands still", standing, ["a"]],
      ["listens if only the wall time differs", { ...systemClock, wallTime: () => Date.now() + 1_000 }, []],
      ["listens if its time runs", { ...systemClock, now: () => performance.now() }, []],
      ["listens if its time is coarse", { ...systemClock, now: () => 50 * Math.floor(Date.now() / 50) }, []],
      ["listens if its timers run", { ...systemClock, schedule: systemClock.schedule.bind(null) }, []],
      ["founds at once if only its time stands still", { ...systemClock, now: () => 0 }, ["a"]],
      ["founds at once if only its timers stand still", { ...standing, now: () => performance.now() }, ["a"]],
    ])("%s", async (_, clock, voters) => {
      expect(await votersAfterStart(clock)).toEqual(voters);
    });

    test("founds at once if fake timers hold its clock", async () => {
      jest.useFakeTimers({ doNotFake: ["nextTick", "queueMicrotask", "setImmediate"] });
      const voters = votersAfterStart({ ...systemClock, now: () => Date.now() });
      expect(await voters.finally(() => jest.useRealTimers())).toEqual(["a"]);
    });

    test("founds at once in a dataDir, too", async () => {
      const dataDir = temporaryDirectory();
      const node = await openRaftNode({
        ...settings,
        dataDir,
        secret: SECRET,
        clock: standing,
        stateMachine: new ListMachine(),
      });
      const { effective } = node.metrics.value.membership;
      await node.stop();
      rmSync(dataDir, { recursive: true });
      expect(effective.voters).toEqual(["a"]);
    });
  });

  test.each([
    ["the machine's clock", {}],
    ["a running clock of its own", { clock: { ...systemClock, now: () => performance.now() } }],
  ])("with %s is opened only once it has listened, so that its first calls have their whole time", async (_, time) => {
    const root = temporaryDirectory();
    const node = await openRaftNode({
      ...time,
      ...{
        id: "a",
        peers: { a: "0.0.0.0:0" },
        founding: "auto",
        secret: SECRET,
        dataDir: root,
        isolate: false,
        stateMachine: new ListMachine(),
      },
      ...{ electionTimeoutMinMs: 100, electionTimeoutMaxMs: 200, heartbeatIntervalMs: 20 },
    });
    const { effective } = node.metrics.value.membership;
    await node.stop();
    rmSync(root, { recursive: true });
    expect(effective.voters).toEqual(["a"]);
  });

  describe("that has lost its disk", () => {
    afterEach(() => cluster.stop());

    /** Lets the cluster of `a` grow, and starts `a` again with an empty disk and its first `peers`. */
    async function growAndEmpty(added: readonly NodeId[], autoPromote: boolean): Promise<void> {
      cluster = await MemoryCluster.started({ ids: ["a"], isFounded: false, createNode: asInProduction });
      const { node } = await cluster.leader();
      await node.propose("first");
      for (const id of added) await cluster.join(id);
      const add = Object.fromEntries(added.map((id) => [id, { address: id, autoPromote }]));
      await Promise.all([node.changeMembership({ add }), cluster.advance(5_000)]);
      cluster.empty("a");
      const run = cluster.create("a");
      Object.assign(run.options.storage, { isInMemory: false });
      reachable(run.options.transport);
      await run.node.start();
      await cluster.advance(30_000);
      expect(cluster.eventsOf("a", "ClusterBootstrapped")).toEqual([]);
    }

    test("rejoins its cluster", async () => {
      await growAndEmpty(["b", "c"], true);
      expect([metricsOf("a").membership.committed.voters, ...wordsOf("a")]).toEqual([["a", "b", "c"], "first"]);
    });

    test.each([
      ["voter", true],
      ["learner", false],
    ])("founds nothing while a %s without a leader calls it", async (_, autoPromote) => {
      await growAndEmpty(["b"], autoPromote);
      expect(cluster.eventsOf("a", "FoundingDelayed")).toMatchObject([{ members: ["b"] }]);
    });
  });
});

describe("a node that is restored beside the old cluster", () => {
  beforeEach(async () => {
    cluster = await MemoryCluster.started();
    await cluster.leader();
  });
  afterEach(() => cluster.stop());

  function obstacle(): Promise<string | null> {
    return new Readiness(cluster.node("a"), 800).obstacle();
  }

  test("reports an error and is not ready, until a member joins it", async () => {
    await restore(cluster, "a");
    await cluster.advance(30_000);
    expect(await obstacle()).toContain("the old cluster still runs on b, c");
    cluster.empty("b");
    await start("b");
    await cluster.advance(1_000);
    expect(await obstacle()).toBeNull();
    const reports = cluster.eventsOf("a", "HistoryConflictChanged");
    expect(reports.map((event) => [severityOf(event), event.foreignPeers])).toEqual([
      ["error", ["b", "c"]],
      ["info", []],
    ]);
    expect(reports.map(({ isRefusingWrites }) => isRefusingWrites)).toEqual([true, undefined]);
  });

  test("is ready again once the old members are stopped", async () => {
    await restore(cluster, "a");
    await cluster.advance(1_000);
    expect(metricsOf("a").foreignPeers).toEqual(["b", "c"]);
    for (const id of ["b", "c"]) cluster.crash(id);
    await cluster.advance(6_000);
    expect(await obstacle()).toBeNull();
  });

  test("is ready beside a minority of its peers", async () => {
    cluster.crash("c");
    await restore(cluster, "a");
    await cluster.advance(5_000);
    expect([cluster.eventsOf("a", "HistoryConflictChanged"), await obstacle()]).toEqual([[], null]);
  });

  test("does not count strangers that are added later", async () => {
    for (const id of ["b", "c"]) cluster.crash(id);
    await restore(cluster, "a");
    await cluster.join("x", { peers: { x: "x" } });
    await cluster.advance(1_000);
    const change = cluster.node("a").changeMembership({ remove: ["b", "c"], add: { x: "x" } });
    await Promise.all([change, cluster.advance(5_000)]);
    expect(cluster.eventsOf("a", "MessageRejected")).toMatchObject([{ from: "x" }]);
    expect(await obstacle()).toBeNull();
  });
});

long(test)(
  "over TCP, a recovered node notices the old cluster, whose members then join it with empty disks",
  async () => {
    const files = await FileCluster.started();
    try {
      await files.write("first");
      await files.stop(["a"]);
      await recoverLostMajority(files.directory("a"));
      await files.start(["a"]);
      await waitFor(files.node("a"), ({ foreignPeers }) => foreignPeers?.join() === "b,c");
      await files.stop(["b", "c"]);
      for (const id of ["b", "c"]) rmSync(files.directory(id), { recursive: true });
      await files.start(["b", "c"], { hasPeers: false });
      expect(await files.write("second")).toEqual(["first second", "first second", "first second"]);
      expect(files.node("a").metrics.value.foreignPeers).toBeNull();
    } finally {
      await files.dispose();
    }
  },
);
