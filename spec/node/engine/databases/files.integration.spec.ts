import { readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import {
  msgpackCodec,
  onDisk,
  openRaftNode,
  type RaftNode,
  type SessionCommand,
  type SessionResult,
  waitFor,
  withSessions,
} from "../../../../lib/index.js";
import { recoverLostMajority, restoreBackup, saveBackup } from "../../../../lib/ops/recovery/index.js";
import { DatabaseMachine, SimulatedDatabase } from "../../../system/simulation/database.js";
import type { ListDatabase } from "../../../support/disk-cluster.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import { ListMachine } from "../../../support/list-machine.js";
import { long } from "../../../support/long.js";
import "../../../support/without-disk-threads.js";

type Node = RaftNode<SessionCommand<string>, SessionResult<number>, string, string[]>;

const root = temporaryDirectory();
const [dataDir, backup] = [join(root, "data"), join(root, "backup")];
const ALONE = { id: "a", peers: { a: "127.0.0.1:1" }, dataDir };
let database: SimulatedDatabase<string>;

beforeEach(() => {
  rmSync(dataDir, { recursive: true, force: true });
  database = new SimulatedDatabase();
});
afterAll(() => rmSync(root, { recursive: true, force: true }));

async function open(isolate: boolean, change?: (machine: ListDatabase) => void): Promise<Node> {
  const machine = new DatabaseMachine(database, new ListMachine());
  change?.(machine);
  const stateMachine = withSessions(onDisk(machine), { resultCodec: msgpackCodec<number>() });
  const snapshotPolicy = { keepEntries: 0 };
  const node = await openRaftNode({ ...ALONE, listen: "127.0.0.1:0", isolate, stateMachine, snapshotPolicy });
  await waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
  return node;
}

async function openSession(node: Node): Promise<number> {
  return (await node.propose({ type: "openSession", wallTime: 0 })).index;
}

async function send(node: Node, session: number, sequence: number, command: string): Promise<unknown> {
  return (await node.propose({ type: "command", session, sequence, ackedThrough: 0, wallTime: 0, command })).value;
}

function directoryFormat(): unknown {
  return (JSON.parse(readFileSync(join(dataDir, "rxraft.json"), "utf8")) as { formatVersion: unknown }).formatVersion;
}

describe.each([false, true])("a database beside a data directory (isolate: %p)", (isolate) => {
  long(it)("answers a retry with its first result after a failure, a clean stop and a restored backup", async () => {
    let machine: ListDatabase | undefined;
    let node = await open(isolate, (created) => (machine = created));
    const session = await openSession(node);
    const first = [await send(node, session, 1, "checkpointed")];
    expect(directoryFormat()).toBe(3);
    await node.takeSnapshot();
    expect(directoryFormat()).toBe(4);
    first.push(await send(node, session, 2, "stored"), await send(node, session, 3, "lost"));
    Object.assign(machine ?? {}, { sync: () => Promise.reject(new Error("EIO")) });
    await node.stop();
    expect(node.metrics.value.runningState).toBe("failed");
    database.crash(1);

    const expectFirstResults = async (): Promise<void> => {
      node = await open(isolate);
      expect(await Promise.all([1, 2, 3].map((sequence) => send(node, session, sequence, "again")))).toEqual(first);
      expect(await node.read("")).toEqual(["checkpointed", "stored", "lost"]);
      await saveBackup(node, backup);
      await node.stop();
    };
    await expectFirstResults();
    await expectFirstResults();

    rmSync(dataDir, { recursive: true });
    await restoreBackup(backup, ALONE);
    expect(directoryFormat()).toBe(3);
    await expect(open(isolate)).rejects.toThrow(/emptied or restored.*move the database aside/);
    database = new SimulatedDatabase();
    await expectFirstResults();
  });
});

describe("the recovery from a lost majority", () => {
  it.each([0, 1])("keeps the database and its sessions, also if %i more follow a start that failed", async (more) => {
    let node = await open(false);
    const session = await openSession(node);
    const first = await send(node, session, 1, "x");
    await node.stop();
    let statement = "";
    await recoverLostMajority(dataDir, { confirm: (text) => Boolean((statement = text)) });
    expect(statement).toMatch(/The state is in a database. Leave it in place/);

    const failAfterSync = (machine: ListDatabase): void => {
      const sync = machine.sync.bind(machine);
      machine.sync = async (mark, keepResultsAfter) => {
        await sync(mark, keepResultsAfter);
        throw new Error("power cut");
      };
    };
    await expect(open(false, failAfterSync)).rejects.toThrow("power cut");
    for (let i = 0; i < more; i += 1) await recoverLostMajority(dataDir);

    node = await open(false);
    expect(await send(node, session, 1, "x")).toEqual(first);
    expect(await send(node, session, 2, "y")).toMatchObject({ value: 2 });
    expect(node.metrics.value.applied.index).toBeGreaterThan(1e14);
    await node.stop();
    node = await open(false);
    expect(await node.read("")).toEqual(["x", "y"]);
    await node.stop();
    expect(database.transactions.map(({ type }) => type)).not.toContain("restore");
  });
});
