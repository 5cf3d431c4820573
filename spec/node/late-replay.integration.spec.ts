import { rmSync } from "node:fs";
import {
  type Committed,
  createRaftNode,
  MemoryDisk,
  MemoryNetwork,
  MemoryStorage,
  openRaftNode,
  openReplicated,
  type RaftNode,
  StorageError,
  waitFor,
} from "../../lib/index.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ListMachine } from "../support/list-machine.js";
import { long } from "../support/long.js";
import { MemoryCluster, outcomeOf } from "../support/memory-cluster.js";
// Compiles the code of the worker thread now, and not during the first test.
import "./isolate/fixture.js";

const PATIENT = { timeoutMs: 600_000 };
/** More than the first slice of a replay has. */
const WORDS = Array.from({ length: 40 }, (_, i) => `word ${i}`);

type ListNode = RaftNode<string, number, string, string[]>;

/** Calls `after` when it has added a batch to its words, and waits for the promise that `after` may return. */
class HookedMachine extends ListMachine {
  constructor(private readonly after: (words: string[]) => unknown) {
    super();
  }

  override apply(batch: readonly Committed<string>[]): readonly number[] | Promise<readonly number[]> {
    const results = super.apply(batch);
    const wait = this.after(this.words);
    return wait instanceof Promise ? wait.then(() => results) : results;
  }
}

const leads = (node: ListNode) => waitFor(node, ({ leadership }) => leadership?.established === true, PATIENT);

describe.each(["memory", "files", "a thread"])("after a restart with %s", (kind) => {
  let dataDir: string;
  let disk: MemoryDisk;
  afterEach(() => rmSync(dataDir, { recursive: true, force: true }));

  async function open(stateMachine: ListMachine): Promise<ListNode> {
    const common = { id: "a", peers: { a: "127.0.0.1:1" }, stateMachine };
    if (kind !== "memory")
      return openRaftNode({ ...common, listen: "127.0.0.1:0", dataDir, isolate: kind === "a thread" });
    const adapters = { storage: new MemoryStorage(disk), transport: new MemoryNetwork().transport() };
    const node = createRaftNode({ ...common, ...adapters });
    await node.start();
    return node;
  }

  beforeEach(async () => {
    dataDir = temporaryDirectory();
    disk = new MemoryDisk();
    await using node = await open(new ListMachine());
    await leads(node);
    await node.proposeBatch(WORDS.slice(0, 3));
    await node.takeSnapshot();
    await node.proposeBatch(WORDS.slice(3));
  });

  test("an apply may use the variable that holds its node, and no command counts twice", async () => {
    const node: ListNode = await open(new HookedMachine((words) => words.length > 30 && node.id));
    await leads(node);
    await expect(node.read("", PATIENT)).resolves.toEqual(WORDS);
    await node.stop();
  });

  test("an apply that throws in both replays makes the node fail with its error", async () => {
    let calls = 0;
    const node = await open(new HookedMachine(() => Promise.reject(new Error(`call ${++calls}`))));
    await expect(waitFor(node, () => false, PATIENT)).rejects.toMatchObject({ cause: { message: "call 2" } });
    await node.stop();
  });

  long(test)("an apply may wait for what follows the start, and the same replay goes on", async () => {
    let finishSetup = (): void => undefined;
    const setup = new Promise<void>((resolve) => (finishSetup = resolve));
    const machine = new HookedMachine((words) => words.length > 30 && setup);
    await using node = await open(machine);
    await leads(node);
    finishSetup();
    await expect(node.propose("next", PATIENT)).resolves.toMatchObject({ value: WORDS.length + 1 });
    expect([machine.words, machine.resets]).toEqual([[...WORDS, "next"], 1]);
  });
});

describe("a replay in a cluster", () => {
  afterEach(() => void jest.useRealTimers());

  async function down(): Promise<MemoryCluster> {
    const cluster = await MemoryCluster.started();
    outcomeOf((await cluster.leader()).node.proposeBatch(WORDS));
    await cluster.advance(200);
    for (const id of cluster.ids) cluster.crash(id);
    return cluster;
  }

  test("holds up the start for 2 s of real time for each pending apply, and no longer", async () => {
    const cluster = await down();
    jest.useFakeTimers({ doNotFake: ["setImmediate", "nextTick"] });
    const pass = async (ms: number): Promise<void> => {
      await cluster.settle();
      await cluster.settle();
      jest.advanceTimersByTime(ms);
      await cluster.settle();
      await cluster.settle();
    };
    const ends: (() => void)[] = [];
    const stateMachine = new HookedMachine(() => new Promise<void>((resolve) => ends.push(resolve)));
    const { node } = cluster.create("a", { stateMachine });
    const starting = outcomeOf(node.start());
    await pass(1_999);
    ends[0]?.();
    await pass(1_999);
    expect([starting.state, ends.length]).toEqual(["pending", 2]);
    await pass(1);
    expect(starting.state).toBe("resolved");
    const stopping = outcomeOf(node.stop());
    await cluster.advance(1);
    expect([node.metrics.value.runningState, stopping.state]).toEqual(["stopped", "pending"]);
    ends[1]?.();
    await cluster.settle();
    expect(stopping.state).toBe("resolved");
  });

  test("is tried again after an election timeout if there is no leader", async () => {
    const cluster = await down();
    let setup: { isDone: boolean } | undefined = undefined;
    const stateMachine = new HookedMachine(() => (setup as { isDone: boolean }).isDone);
    await cluster.start("a", { stateMachine, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 500 });
    await cluster.advance(490);
    expect(stateMachine.words).toEqual([]);
    setup = { isDone: true };
    await cluster.advance(20);
    expect(stateMachine.words).toEqual(WORDS);
  });

  test("still fails the start if the storage can't read the log", async () => {
    const cluster = await down();
    const { node, options } = cluster.create("a");
    options.storage.read = () => Promise.reject(new StorageError("read", "the disk is gone"));
    await expect(node.start()).rejects.toThrow("the disk is gone");
  });
});

test("a store whose codec can't decode the log does not open", async () => {
  const disk = new MemoryDisk();
  const open = (decode: () => number) => {
    const adapters = { storage: new MemoryStorage(disk), transport: new MemoryNetwork().transport() };
    const node = { id: "a", peers: { a: "" }, ...adapters, commandCodec: { encode: () => new Uint8Array(1), decode } };
    return openReplicated({ node, reducer: (sum: number, by: number) => sum + by, initial: 0 });
  };
  const store = await open(() => 1);
  await store.dispatch(1);
  await store.stop();
  await expect(open(() => JSON.parse("{") as number)).rejects.toThrow(SyntaxError);
});
