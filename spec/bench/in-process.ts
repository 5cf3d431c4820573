import type { Subscription } from "rxjs";
import type * as Library from "../../lib/index.js";
import {
  closedLoop,
  countOf,
  idleMachine,
  longestStepDuring,
  loadFigures,
  median,
  PAYLOAD,
  type Figure,
} from "./load.js";

/**
 * Measures nodes that share one process, with memory storage and transport. Each measurement runs this program in a new
 * process, so that it doesn't inherit the heap of another one.
 */
export interface InProcessTask {
  readonly what: "memory" | "subscriber" | "step" | "waiting";
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly seconds: number;
}

const CALLERS = [1, 64, 1024, 4096];
/**
 * The number of short measurements, each with and without subscribers. The difference is only a few percent, and in a
 * long measurement the machine's speed would change by more than that.
 */
const SUBSCRIBER_TURNS = 20;
const MOST_WAITING = 100_000;

const task = JSON.parse(process.argv[2] ?? "") as InProcessTask;
const library = (await import(`${task.build}index.js`)) as typeof Library;

/** Measures three nodes with 1 to 4,096 callers on the leader. */
async function throughput(): Promise<Figure[]> {
  const [leader] = await startThree();
  const figures: Figure[] = [];
  for (const callers of CALLERS) {
    figures.push(
      ...loadFigures(
        countOf(callers, "caller"),
        await closedLoop(callers, task.seconds, () => leader.propose(PAYLOAD)),
      ),
    );
  }
  return figures;
}

/** The throughput with one subscriber on each node, divided by the throughput without subscribers. */
async function subscriberCost(): Promise<Figure[]> {
  const nodes = await startThree();
  const [leader] = nodes;
  const rate = async (): Promise<number> =>
    (await closedLoop(64, task.seconds / SUBSCRIBER_TURNS, () => leader.propose(PAYLOAD))).perSecond;
  const ratios: number[] = [];
  for (let turn = 0; turn < SUBSCRIBER_TURNS; turn += 1) {
    const subscriptions = nodes.map((node): Subscription => node.events.subscribe());
    const observed = await rate();
    for (const subscription of subscriptions) subscription.unsubscribe();
    ratios.push(observed / (await rate()));
  }
  return [{ name: "one subscriber on each node / none", value: median(ratios), unit: "×" }];
}

/** Measures how long a snapshot of 100 MB, and a burst of slow actions, block the event loop at most. */
async function longestStep(): Promise<Figure[]> {
  const table = (): unknown => Array.from({ length: 1_000 }, (_, id) => ({ id, text: `${id}`.padEnd(86, ".") }));
  const initial = Array.from({ length: 1_000 }, table);
  const store = await library.openReplicated({
    node: {
      id: "a",
      peers: { a: "a" },
      storage: new library.MemoryStorage(),
      transport: new library.MemoryNetwork().transport(),
    },
    reducer: (state: readonly unknown[], ms: number) => {
      for (const until = performance.now() + ms; performance.now() < until;);
      return state;
    },
    initial,
  });
  await store.dispatch(0);
  const snapshotMs = await longestStepDuring(store.node.takeSnapshot());
  const burst = Promise.all(Array.from({ length: 1_000 }, () => store.dispatch(0.45)));
  await new Promise(setImmediate); // the calls themselves are the application's step
  return [
    { name: "snapshot of 100 MB", value: snapshotMs, unit: "ms" },
    { name: "1,000 actions of 0.45 ms each", value: await longestStepDuring(burst), unit: "ms" },
  ];
}

/** Measures the cost of a proposal while many wait for the disks. Each proposal has a turn of its own. */
async function waitingCost(): Promise<Figure[]> {
  const disks = [0, 1, 2].map(() => new library.MemoryDisk());
  const [leader] = await startThree(disks);
  const costUs = async (waiting: number): Promise<number> => {
    const startedAt = performance.now();
    for (let done = 0; done < MOST_WAITING; done += waiting) {
      for (const disk of disks) disk.holdSync();
      const proposals: Promise<unknown>[] = [];
      while (proposals.push(leader.propose(PAYLOAD, { timeoutMs: 600_000 })) < waiting) await new Promise(setImmediate);
      for (const disk of disks) disk.releaseSync();
      await Promise.all(proposals);
    }
    return (1000 * (performance.now() - startedAt)) / MOST_WAITING;
  };
  await costUs(10); // warms up
  const figures: Figure[] = [];
  for (const waiting of [1, 1_000, MOST_WAITING])
    figures.push({ name: `${waiting} waiting`, value: await costUs(waiting), unit: "µs" });
  return figures;
}

type Node = Library.RaftNode<Uint8Array, undefined>;

/** Starts three nodes with the default options; the first one leads. */
async function startThree(disks: readonly Library.MemoryDisk[] = []): Promise<readonly [Node, ...Node[]]> {
  const network = new library.MemoryNetwork();
  const peers = { a: "a", b: "b", c: "c" };
  const start = async (id: string): Promise<Node> => {
    const node = library.createRaftNode<Uint8Array, undefined>({
      id,
      peers,
      storage: new library.MemoryStorage(disks[Object.keys(peers).indexOf(id)]),
      transport: network.transport(),
      stateMachine: idleMachine(),
      commandCodec: library.bytesCodec,
    });
    await node.start();
    return node;
  };
  const [leader, ...followers] = await Promise.all([start("a"), start("b"), start("c")]);
  leader.campaign();
  await library.waitFor(leader, ({ leadership }) => leadership?.established === true);
  return [leader, ...followers];
}

const MEASUREMENTS = { memory: throughput, subscriber: subscriberCost, step: longestStep, waiting: waitingCost };
const figures = await MEASUREMENTS[task.what]();
process.send?.(figures, () => process.exit(0));
