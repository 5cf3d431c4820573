import { connect } from "node:net";
import { firstValueFrom } from "rxjs";
import {
  createRaftNode,
  MemoryStorage,
  msgpackCodec,
  ofType,
  openRaftNode,
  OutdatedError,
  type RaftEvent,
  waitFor,
} from "../../lib/index.js";
import { TcpTransport } from "../../lib/node/transport/tcp.js";
import { oldDirectory } from "../open/directory-v2/old-directory.js";
import { started } from "../store/time/support.js";
import { Authority } from "./certificates.js";
import { defined } from "./defined.js";
import { booking, BOOKINGS } from "./desks.js";
import { stopAndCollect } from "./event-scenarios.js";
import { removeInUse, temporaryDirectory } from "./file-fixture.js";
import { ListMachine } from "./list-machine.js";
import { MemoryCluster, outcomeOf } from "./memory-cluster.js";
import { RolloutCluster } from "./rollout-cluster.js";

const traceparent = `00-${"a".repeat(32)}-${"b".repeat(16)}-01`;

/** Runs for the fields that `EVENT_SCENARIOS` leave empty. Each returns all events of its nodes. */
export const FIELD_SCENARIOS = {
  "the founders have different peers": async () => {
    const cluster = new MemoryCluster({ isFounded: false });
    await cluster.start("a");
    await cluster.start("b", { peers: { a: "a:1", b: "b:1" } });
    await cluster.advance(3_000);
    return stopAndCollect(cluster);
  },

  "a member with an edited reducer is suspended": async () => {
    const cluster = await RolloutCluster.started({ initial: {}, reducer: booking(1) });
    for (const each of BOOKINGS) await Promise.allSettled([cluster.dispatch(each)]);
    await cluster.settle(2_000);
    await cluster.stop("a"); // so the majority needs b
    await cluster.start("b", { initial: {}, reducer: booking(2) });
    await cluster.settle();
    return cluster.eventsOf("StatesDiffer");
  },

  "a certificate has expired": async () => {
    const events: RaftEvent[] = [];
    const tls = new Authority("ca").issue({ name: "a", uris: ["rxraft://rxraft/a"], validUntil: new Date() });
    const node = createRaftNode({
      id: "a",
      storage: new MemoryStorage(),
      transport: new TcpTransport({ listen: "127.0.0.1:0", tls }),
      stateMachine: new ListMachine(),
      reporter: (event) => void events.push(event),
    });
    await node.start();
    await node.stop();
    return events;
  },

  "a directory is deleted": async () => {
    const events: RaftEvent[] = [];
    const dataDir = temporaryDirectory();
    await using node = await openRaftNode({
      ...{ id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate: false },
      stateMachine: new ListMachine(),
      reporter: (event) => void events.push(event),
    });
    removeInUse(dataDir);
    await waitFor(node, ({ hasLostFiles }) => hasLostFiles);
    return events;
  },

  "a clock is wrong": async () => {
    const { cluster, events } = await started();
    cluster.member("a").clock.wallOffsetMs = 5_000;
    await cluster.clock.advance(2_000);
    return events;
  },

  "network, disks and codec take time": async () => {
    const codec = msgpackCodec<string>();
    const decode = (bytes: Uint8Array): string => (cluster.clock.block(1), codec.decode(bytes));
    const cluster: MemoryCluster = await MemoryCluster.started({ settings: { commandCodec: { ...codec, decode } } });
    cluster.network.setFaults({ delayMs: [2, 2] });
    const leader = await cluster.leader();
    const [follower, away] = [defined(cluster.others(leader)[0]), defined(cluster.others(leader)[1])];
    cluster.network.isolate(away.id);
    cluster.disk(leader.id).holdSync();
    outcomeOf(follower.node.propose("x", { traceparent }));
    outcomeOf(leader.node.propose("y"));
    await cluster.advance(20);
    outcomeOf(leader.node.takeSnapshot());
    await cluster.advance(20);
    cluster.disk(leader.id).releaseSync();
    await cluster.advance(20);
    outcomeOf(leader.node.takeSnapshot().then(({ last }) => leader.node.compactLog(last.index)));
    await cluster.advance(20);
    cluster.network.heal();
    await cluster.until(() => away.machine.words.length === 2, "the snapshot");
    await cluster.advance(20);
    return stopAndCollect(cluster);
  },

  "a leader refuses proposals while it hands over": async () => {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    const [follower, away] = [defined(cluster.others(leader)[0]), defined(cluster.others(leader)[1])];
    await cluster.advance(200);
    cluster.network.intercept((_from, to) => (to === away.id ? "drop" : "deliver"));
    outcomeOf(leader.node.transferLeadership(away.id));
    await cluster.settle();
    outcomeOf(follower.node.propose("x", { traceparent }));
    await cluster.advance(20);
    cluster.network.intercept(null);
    return stopAndCollect(cluster);
  },

  "an isolated leader changes the members, and comes back after two elections": async () => {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    const others = cluster.others(leader).map(({ id }) => id);
    await cluster.advance(200);
    cluster.network.isolate(leader.id);
    outcomeOf(leader.node.changeMembership({ add: { d: "d:1" } }));
    await (await cluster.leader(others)).node.transferLeadership();
    await cluster.leader(others);
    cluster.network.heal();
    await cluster.advance(1_000);
    return stopAndCollect(cluster);
  },

  "a command needs a newer rxraft": async () => {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    defined(cluster.others(leader)[0]).machine.apply = ([first]) =>
      Promise.reject(new OutdatedError(1, 2, defined(first).index, "the command"));
    await leader.node.propose("x");
    await cluster.advance(300);
    return stopAndCollect(cluster);
  },

  "a node without a secret migrates its files, takes a snapshot, and is greeted with nonsense": async () => {
    const events: RaftEvent[] = [];
    await using node = await openRaftNode({
      id: "a",
      listen: "0.0.0.0:0",
      secret: "none",
      dataDir: await oldDirectory([]),
      isolate: false,
      stateMachine: new ListMachine(),
      reporter: (event) => void events.push(event),
    });
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    await node.propose("word", { timeoutMs: 600_000 });
    await node.takeSnapshot();
    await waitFor(node, ({ storage }) => (storage?.stateBytes ?? 0) > 0);
    const rejected = firstValueFrom(node.events.pipe(ofType("MessageRejected")));
    const port = Number(node.metrics.value.exposedAddress?.split(":")[1]);
    const socket = connect(port, "127.0.0.1").on("error", () => undefined); // the node may reset the connection
    socket.write("GET / HTTP/1.1\r\n\r\n");
    await rejected;
    socket.destroy();
    return events;
  },
} satisfies Readonly<Record<string, () => Promise<RaftEvent[]>>>;
