/** The ways to open a node. */
import { join } from "node:path";
import {
  type Clock,
  createRaftNode,
  openRaftNode,
  type RaftNode,
  type RaftNodeOptions,
  type Storage,
  systemClock,
  type Transport,
} from "../../../lib/index.js";
import { MemoryDisk, MemoryStorage } from "../../../lib/node/storage/memory.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";
import { settled, VirtualClock } from "../../../lib/testing/virtual-clock.js";
import { defined } from "../../support/defined.js";
import { eventually } from "../../support/eventually.js";
import { removeInUse, temporaryDirectory } from "../../support/file-fixture.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { reservePorts } from "../../support/ports.js";
import { nodeInThreads, VirtualThread } from "../../support/threaded-cluster.js";
import { ownStorage, ownTransport, type Sleep } from "./parts.js";

export const IDS = ["a", "b", "c"] as const;
export type Id = (typeof IDS)[number];
export type AnyNode = RaftNode<unknown, unknown, null, number[]>;

/** Long enough for every problem to be listed. */
const PATIENCE_MS = 15 * 60_000;

interface Opening {
  readonly options: Pick<RaftNodeOptions<unknown, unknown, null, number[]>, "stateMachine" | "snapshotPolicy"> &
    Required<Pick<RaftNodeOptions<unknown, unknown>, "commandCodec">> & { readonly id: Id };
  readonly onCreated: (node: AnyNode) => void;
  /** Not called by the ways in which rxraft brings its own adapters. */
  readonly adapt: (adapters: { storage: Storage; transport: Transport }) => void;
}

/** The time, the disks and the network of one cell. */
export interface World extends Disposable {
  readonly clock: Clock;
  readonly sleep: Sleep;
  open(opening: Opening): Promise<unknown>;
  /** Lets time pass until the work has settled. Work that hangs is left once `isTold`, or when patience ends. */
  run(work: Promise<unknown>, isTold: () => boolean): Promise<void>;
  /** Waits for the members to stop, if anything could be left behind. */
  end(stopping: Promise<unknown>): Promise<unknown>;
}

export interface Way {
  readonly name: string;
  readonly hasSessions: boolean;
  /** Only such a way has a storage and a transport of the application. */
  readonly takesAdapters: boolean;
  readonly world: () => Promise<World>;
}

/** The second way runs the code of both threads of `openRaftNode`. Without its thread, that has the code of the first. */
export const VIRTUAL_WAYS = [
  ...withAndWithoutSessions("createRaftNode", true, async () => virtualWorld(false)),
  ...withAndWithoutSessions("a node with a thread, in virtual time", false, async () => virtualWorld(true)),
];

export const REAL_WAYS = [
  ...withAndWithoutSessions("openRaftNode", false, () => realWorld(true)),
  ...withAndWithoutSessions("openRaftNode without its thread", false, () => realWorld(false)),
];

function withAndWithoutSessions(name: string, takesAdapters: boolean, world: Way["world"]): Way[] {
  return [
    { name, takesAdapters, world, hasSessions: false },
    { name: `${name}, with sessions`, takesAdapters, world, hasSessions: true },
  ];
}

function virtualWorld(hasThread: boolean): World {
  const clock = new VirtualClock();
  const network = new MemoryNetwork({ clock });
  const disks = new Map(IDS.map((id) => [id, new MemoryDisk()]));
  const sleep: Sleep = (ms) => new Promise((resolve) => clock.schedule(ms, resolve));
  // Few heartbeats make the minutes cheap.
  const timing = { heartbeatIntervalMs: 2_000, electionTimeoutMinMs: 5_000, electionTimeoutMaxMs: 7_000 };
  let seed = 0;
  return {
    clock,
    sleep,
    open({ options, onCreated, adapt }) {
      const storage = ownStorage(new MemoryStorage(disks.get(options.id)), sleep);
      const adapters = { storage, transport: ownTransport(network.transport()) };
      adapt(adapters);
      const all = { ...options, ...adapters, ...timing, clock, peers: { a: "a", b: "b", c: "c" }, seed: ++seed };
      const [application, worker] = [new VirtualThread(clock), new VirtualThread(clock)];
      const isThreaded = hasThread && options.id === "a";
      const node = isThreaded
        ? nodeInThreads(all, { application, worker, hasPlainMachine: true })
        : createRaftNode(all);
      onCreated(node);
      return node.start();
    },
    async run(work, isTold) {
      const outcome = outcomeOf(work);
      let deadline = clock.now() + PATIENCE_MS;
      await settled();
      while (outcome.state === "pending" && clock.nextAt <= deadline && clock.runNext()) {
        await settled();
        if (isTold()) deadline = Math.min(deadline, clock.now() + 30_000);
      }
    },
    async end(stopping) {
      const outcome = outcomeOf(stopping);
      const deadline = clock.now() + 20_000;
      await settled();
      while (outcome.state === "pending" && clock.nextAt <= deadline && clock.runNext()) await settled();
    },
    [Symbol.dispose]: () => undefined,
  };
}

async function realWorld(isolate: boolean): Promise<World> {
  const directory = temporaryDirectory();
  const ports = await reservePorts(IDS.length);
  const peers = Object.fromEntries(IDS.map((id, place) => [id, `127.0.0.1:${defined(ports[place])}`]));
  return {
    clock: systemClock,
    sleep: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
    open({ options, onCreated }) {
      const own = { peers, dataDir: join(directory, options.id), isolate: isolate && options.id === "a" };
      // The members share a thread with Jest, which may hold it for long.
      return openRaftNode({ ...options, ...own, electionTimeoutMinMs: 1_000, electionTimeoutMaxMs: 1_200 }, onCreated);
    },
    async run(work, isTold) {
      const outcome = outcomeOf(work);
      await eventually(() => outcome.state !== "pending" || isTold());
    },
    end: (stopping) => stopping,
    [Symbol.dispose]: () => removeInUse(directory),
  };
}
