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

  test("the start ends only after the replay, even if each apply is asynchronous", async () => {
    const machine = new HookedMachine(() => new Promise((resolve) => setImmediate(resolve)));
    await using _node = await open(machine);
    expect([machine.words, machine.resets]).toEqual([WORDS, 1]);
  });

  test("an apply that throws fails the start, is not tried again, and loses no command", async () => {
    const failure = new Error("a bug in apply");
    const after = jest.fn(() => Promise.reject(failure));
    await expect(open(new HookedMachine(after))).rejects.toThrow(failure);
    expect(after).toHaveBeenCalledTimes(1);
    const machine = new ListMachine();
    await using _node = await open(machine);
    expect(machine.words).toEqual(WORDS);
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

  test("holds up the start for as long as an apply is pending", async () => {
    const cluster = await down();
    jest.useFakeTimers({ doNotFake: ["setImmediate", "nextTick"] });
    let finishApply = (): void => undefined;
    const pending = new Promise<void>((resolve) => (finishApply = resolve));
    const stateMachine = new HookedMachine(() => pending);
    const starting = outcomeOf(cluster.create("a", { stateMachine }).node.start());
    await cluster.advance(1);
    expect(stateMachine.words).not.toEqual([]);
    jest.advanceTimersByTime(3_000);
    await cluster.advance(3_000);
    expect(starting.state).toBe("pending");
    finishApply();
    await cluster.advance(1);
    expect([starting.state, stateMachine.words]).toEqual(["resolved", WORDS]);
  });

  test("fails the start if the storage can't read the log", async () => {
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
