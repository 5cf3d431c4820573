import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Committed } from "../../lib/base/ports.js";
import {
  MemoryStorage,
  openRaftNode,
  openReplicated,
  type RaftEvent,
  type RaftNode,
  waitFor,
} from "../../lib/index.js";
import { recoverLostMajority, saveBackup } from "../../lib/ops/recovery/index.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ListMachine } from "../support/list-machine.js";
import { long } from "../support/long.js";
import { MemoryCluster, outcomeOf } from "../support/memory-cluster.js";
import { catchWarnings } from "../support/warnings.js";
// Compiles the code of the worker thread now, and not during the first test.
import "./isolate/fixture.js";

const COUNTER = { reducer: (sum: number, by: number) => sum + by, initial: 0 };

describe("a restarted node", () => {
  async function withWords(count: number): Promise<{ cluster: MemoryCluster; id: string; words: string[] }> {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    const words = Array.from({ length: count }, (_, i) => `word ${i}`);
    outcomeOf(leader.node.proposeBatch(words));
    await cluster.advance(200);
    return { cluster, id: cluster.others(leader)[0]?.id ?? "", words };
  }

  test("has applied what it knew to be committed when it starts, without a leader", async () => {
    const { cluster, id, words } = await withWords(100);
    const { committed } = cluster.run(id).node.metrics.value;
    for (const each of cluster.ids) cluster.crash(each);
    const { node, events } = await cluster.start(id);
    expect(events[0]).toMatchObject({ type: "NodeStarted", committed, applied: committed });
    await expect(node.read("", { consistency: "stale" })).resolves.toEqual(words);
  });

  test("counts the replayed entries towards the snapshot policy", async () => {
    const { cluster, id } = await withWords(100);
    const { node } = await cluster.restart(id, { snapshotPolicy: { entries: 100 } });
    outcomeOf((await cluster.leader()).node.propose("one more"));
    await cluster.advance(500);
    expect(node.metrics.value.snapshot.index).toBeGreaterThan(100);
  });

  test("stops and keeps its log if a leader lacks what it knew to be committed", async () => {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    await cluster.advance(200);
    const { lastLog } = leader.node.metrics.value;
    outcomeOf(leader.node.proposeBatch(["one", "two", "three"]));
    await cluster.advance(200);
    const others = cluster.others(leader).map(({ id }) => id);
    for (const id of cluster.ids) cluster.crash(id);
    for (const id of others) {
      const { image } = cluster.disk(id); // becomes an old copy
      image.entries.truncateAfter(lastLog.index);
      image.commit = null;
      await cluster.start(id);
    }
    await cluster.leader();
    const run = await cluster.start(leader.id);
    await cluster.advance(2_000);
    expect(run.ended).toMatchObject({ name: "FatalError", message: expect.stringContaining("has lost data") });
    expect(cluster.disk(leader.id).image.lastLog.index).toBe(lastLog.index + 3);
  });
});

describe("openReplicated after a restart", () => {
  /** Three stores that have counted to 3, and are down. The disk of c says that only the first action is committed. */
  async function down(isFinal: boolean) {
    const cluster = new MemoryCluster();
    const peers = Object.fromEntries(cluster.ids.map((id) => [id, `${id}:1`]));
    const open = (id: string) => {
      const adapters = { storage: new MemoryStorage(cluster.disk(id)), transport: cluster.network.transport() };
      const settings = { clock: cluster.clock, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 500 };
      return outcomeOf(openReplicated({ ...COUNTER, node: { id, peers, ...adapters, ...settings } }));
    };
    const stores = cluster.ids.map(open);
    await cluster.advance(2_000);
    const first = outcomeOf(Promise.resolve(stores[0]?.value?.dispatch(1)));
    await cluster.advance(200);
    outcomeOf(Promise.resolve(stores[0]?.value?.dispatch(2)));
    await cluster.advance(200);
    for (const id of cluster.ids) cluster.network.detach(id);
    for (const { value } of stores) outcomeOf(Promise.resolve(value?.node.stop()));
    await cluster.advance(5_000);
    cluster.disk("c").image.commit = { last: first.value ?? { index: 0, term: 0 }, isFinal };
    return { cluster, open };
  }

  test("waits until a leader has brought it up to date, if it had crashed", async () => {
    const { cluster, open } = await down(false);
    for (const id of ["a", "b"]) open(id);
    await cluster.advance(2_000);
    const store = open("c");
    await cluster.until(() => store.value !== null);
    expect(store.value?.state.value).toBe(3);
  });

  test("shows the stored state after two election timeouts without a leader", async () => {
    const { cluster, open } = await down(false);
    const store = open("c");
    await cluster.advance(990);
    expect(store.value).toBeNull();
    await cluster.advance(20);
    expect(store.value?.state.value).toBe(1);
  });

  long(test)("shows the stored state if nobody advances its clock", async () => {
    const { open } = await down(false);
    const store = open("c");
    while (store.value === null && store.error === null) await new Promise((resolve) => setTimeout(resolve, 50));
    expect(store.value?.state.value).toBe(1);
  });

  test("does not wait after a clean stop", async () => {
    const { cluster, open } = await down(true);
    const store = open("c");
    await cluster.advance(1);
    expect(store.value?.state.value).toBe(1);
  });
});

describe.each([false, true])("a node with files (isolate: %p)", (isolate) => {
  let dataDir: string;
  beforeEach(() => void (dataDir = temporaryDirectory()));
  afterEach(() => rmSync(dataDir, { recursive: true, force: true }));
  const alone = () => ({ id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate });

  /** Stores "first", then a long word that begins with "precious". */
  async function storeWords(): Promise<void> {
    const reducer = (all: string[], word: string): string[] => [...all, word.slice(0, 8)];
    const store = await openReplicated({ reducer, initial: [], node: alone() });
    for (const word of ["first", "precious".padEnd(2_000, ".")]) await store.dispatch(word);
    await store.node.stop();
  }

  function openWords(events: RaftEvent[] = []) {
    const reducer = (all: string[], word: string): string[] => [...all, word.slice(0, 8)];
    return openReplicated({ reducer, initial: [], node: { ...alone(), reporter: (event) => void events.push(event) } });
  }

  /** Zeroes a sector of the last write. `hasCrashed` also removes the closing record. */
  function zeroSector(hasCrashed: boolean): void {
    const file = join(dataDir, "log-0000000001");
    const bytes = readFileSync(file);
    const sector = (bytes.indexOf("precious") + 1_000) & ~511;
    writeFileSync(file, bytes.fill(0, sector, hasCrashed ? bytes.length : sector + 512));
  }

  test("has every write in its state, its stale reads and its stale backup after a clean stop", async () => {
    await storeWords();
    const events: RaftEvent[] = [];
    await using store = await openWords(events);
    expect(store.state.value).toEqual(["first", "precious"]);
    await expect(store.read({ consistency: "stale" })).resolves.toEqual(["first", "precious"]);
    const { last } = await saveBackup(store.node, join(dataDir, "backup"), { consistency: "stale" });
    const [started] = events;
    expect(started?.type === "NodeStarted" && last.index >= started.lastLog.index).toBe(true);
  });

  test("refuses to start if a sector of its last write has turned into zeros after a clean stop", async () => {
    await storeWords();
    rmSync(join(dataDir, "commit"));
    zeroSector(false);
    await expect(openWords()).rejects.toMatchObject({ name: "CorruptLogError" });
  });

  test("warns when it drops an incomplete write", async () => {
    await storeWords();
    rmSync(join(dataDir, "commit"));
    zeroSector(true);
    const events: RaftEvent[] = [];
    await (await openWords(events)).stop();
    expect(events.filter(({ type }) => type === "CorruptionDetected")).toMatchObject([
      { action: "discarded", where: expect.stringMatching(/incomplete write of entries \d+ to \d+/) },
    ]);
  });

  long(test)("refuses to start without a committed entry, until it is recovered", async () => {
    await storeWords();
    zeroSector(true);
    const refusal = { name: "CorruptLogError", message: expect.stringContaining("acknowledged writes are lost") };
    await expect(openWords()).rejects.toMatchObject(refusal);
    await expect(openWords()).rejects.toMatchObject(refusal);
    await recoverLostMajority(dataDir);
    const old = readdirSync(dataDir).find((name) => name.startsWith("before-recovery")) ?? "";
    expect([existsSync(join(dataDir, "commit")), existsSync(join(dataDir, old, "commit"))]).toEqual([false, true]);
    await using store = await openWords();
    await expect(store.read()).resolves.toEqual(["first"]);
  });

  long(test)("ends its replay when it is stopped, even if the state machine hangs", async () => {
    const first = await openRaftNode({ ...alone(), stateMachine: new ListMachine() });
    await waitFor(first, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
    await first.propose("word");
    await first.stop();
    let node: Pick<RaftNode<string, number>, "stop"> | undefined;
    let stopping: Promise<void> | undefined;
    const hanging = Object.assign(new ListMachine(), {
      apply(_: readonly Committed<string>[]): Promise<never> {
        stopping = node?.stop();
        return new Promise(() => undefined);
      },
    });
    using warnings = catchWarnings(/RXRAFT_STILL_RUNNING: .*`apply`/);
    const { metrics } = await openRaftNode({ ...alone(), stateMachine: hanging }, (created) => (node = created));
    await stopping;
    expect(warnings).toHaveLength(1);
    expect(metrics.value).toMatchObject({ runningState: "stopped", applied: { index: 0 } });
    const stateMachine = new ListMachine();
    await using _again = await openRaftNode({ ...alone(), stateMachine });
    expect(stateMachine.words).toEqual(["word"]);
  });

  test("gives no store with a half-replayed state if it is stopped meanwhile", async () => {
    await storeWords();
    let stop = (): void => undefined;
    const opening = openReplicated({
      reducer: (all: string[], word: string) => (stop(), [...all, word.slice(0, 8)]),
      initial: [],
      node: alone(),
      onCreated: (node) => (stop = () => void node.stop()),
    });
    await expect(opening).rejects.toMatchObject({ name: "StoppedError" });
  });
});
