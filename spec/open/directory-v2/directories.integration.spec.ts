import { long } from "../../support/long.js";
import "../../support/without-disk-threads.js";
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { deflateSync, inflateSync } from "node:zlib";
import {
  type Codec,
  CorruptLogError,
  createRaftNode,
  describeEvent,
  msgpackCodec,
  openReplicated,
  type RaftEvent,
  type RaftNode,
  type ReplicatedStore,
  sessionCodec,
  type SessionCommand,
  type StateMachine,
  StorageError,
  waitFor,
  withSessions,
} from "../../../lib/index.js";
import { recoverAddresses, recoverLostMajority } from "../../../lib/ops/recovery/index.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { replicatedMachine } from "../../../lib/store/reducer/replicated-machine.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";
import { envelope, filesIn, oldDirectory, scratch, unpack } from "./old-directory.js";
import { catchWarnings } from "../../support/warnings.js";
import { bugWith } from "../../support/bugs.js";

const PATIENT = { timeoutMs: 60_000 };
const FAST = { electionTimeoutMinMs: 100, electionTimeoutMaxMs: 200, heartbeatIntervalMs: 20 };
const HOUR_MS = 3_600_000;
const packed = (value: unknown): Uint8Array => msgpackCodec().encode(value);
const plain = (action: unknown): Uint8Array => envelope(5, [], packed(action));
const SUM = { initial: 0, reducer: (total: number, by: number) => total + by };

const running: { stop(): Promise<void> }[] = [];
const stopAll = (): Promise<unknown> => Promise.all(running.splice(0).map((each) => each.stop()));
afterEach(stopAll);

function kept<T extends { stop(): Promise<void> }>(nodeOrStore: T): T {
  running.push(nodeOrStore);
  return nodeOrStore;
}

function adapters(path: string, id = "a", network = new MemoryNetwork()) {
  return { id, storage: new FileStorage({ path }), transport: network.transport(), ...FAST };
}

async function start<C, R, A>(
  path: string,
  stateMachine: StateMachine<C, R, void, A>,
  commandCodec: Codec<C> = msgpackCodec(),
): Promise<RaftNode<C, R, void, A>> {
  const node = kept(createRaftNode({ ...adapters(path), stateMachine, commandCodec }));
  await node.start();
  await waitFor(node, ({ leadership }) => leadership?.established === true, PATIENT);
  return node;
}

async function stateOf<S, A>({ node }: ReplicatedStore<S, A>): Promise<S> {
  return await node.read(undefined, PATIENT);
}

function sumWithSessions(sessionTimeoutMs = HOUR_MS) {
  return withSessions(replicatedMachine(SUM.reducer, 0), { resultCodec: msgpackCodec(), sessionTimeoutMs });
}

/** The session 2 adds 1, is idle for half an hour, and adds 10. */
const IDLE_SESSION: SessionCommand<number>[] = [
  { type: "openSession", wallTime: 1 },
  { type: "command", session: 2, sequence: 1, ackedThrough: 0, wallTime: 2, command: 1 },
  { type: "command", session: 2, sequence: 2, ackedThrough: 0, wallTime: HOUR_MS / 2, command: 10 },
];

async function freeAddress(): Promise<string> {
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  await new Promise((resolve) => server.close(resolve));
  return `127.0.0.1:${port}`;
}

describe("a directory of version 2", () => {
  long(it.each([true, false]))("opens, keeps its old files, and says so once, with isolate: %s", async (isolate) => {
    const address = await freeAddress();
    const dataDir = await oldDirectory([plain(1), plain(10)], address);
    const old = filesIn(dataDir);
    const events: RaftEvent[] = [];
    const node = { id: "a", peers: { a: address }, dataDir, isolate, reporter: (e: RaftEvent) => void events.push(e) };
    for (const expected of [11, 111]) {
      const store = kept(await openReplicated({ ...SUM, node }));
      expect(await stateOf(store)).toBe(expected);
      await store.dispatch(100, PATIENT);
      await stopAll();
    }
    const keptIn = join(dataDir, "before-migration");
    const reports = events.filter(({ type }) => type === "DataMigrated");
    expect(reports).toMatchObject([{ seq: 1, fromFormat: 2, entries: 3, keptIn }]);
    expect(reports.map(describeEvent).join()).toContain(`the old files are in ${keptIn}`);
    expect(filesIn(keptIn)).toEqual(old);
  });

  it("replays a store's sessions with the configured limits", async () => {
    const path = join(unpack("store-long-idle-session"), "a");
    const store = await openReplicated({ ...SUM, sessions: { sessionTimeoutMs: HOUR_MS }, node: adapters(path) });
    expect(await stateOf(kept(store))).toBe(111);
  });

  it("replays sessions with the configured limits under the default codec, too", async () => {
    const node = await start(await oldDirectory(IDLE_SESSION.map(packed)), sumWithSessions());
    expect(await node.read()).toBe(11);
  });

  it("leaves commands alone that only look like those of sessions", async () => {
    const commands = [{ type: "openSession", wallTime: 1 }];
    const list = replicatedMachine((all: unknown[], command: unknown) => [...all, command], []);
    expect(await (await start(await oldDirectory(commands.map(packed)), list)).read()).toEqual(commands);
  });

  it("replays actions that today's checks refuse, and checks new ones", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const reducer = (list: unknown[], hex: string): unknown[] => (list.push(Buffer.from(hex, "hex")), list);
    const node = adapters(await oldDirectory([plain("c0"), plain("ff")]));
    const store = kept(await openReplicated({ initial: [], reducer, node }));
    await expect(store.dispatch("ee", PATIENT)).rejects.toMatchObject(bugWith("not extensible"));
    expect(await stateOf(store)).toEqual([Buffer.of(0xc0), Buffer.of(0xff)]);
  });

  describe("with a reducer that puts a Buffer into the state", () => {
    const BYTES = { initial: [], reducer: (list: Buffer[], hex: string) => [...list, Buffer.from(hex, "hex")] };
    const open = async (path: string) =>
      kept(await openReplicated<Buffer[], string>({ ...BYTES, node: adapters(path) }));
    const hexOf = async (store: ReplicatedStore<Buffer[], string>) =>
      (await stateOf(store)).map((bytes) => bytes.toString("hex"));

    it("takes new actions without a call of upgrade()", async () => {
      const store = await open(await oldDirectory([plain("c0")]));
      await store.dispatch("ee", PATIENT);
      expect(await hexOf(store)).toEqual(["c0", "ee"]);
    });

    it("restores a Buffer of an old action from a snapshot", async () => {
      const path = await oldDirectory([plain("c0")]);
      const store = await open(path);
      expect(await hexOf(store)).toEqual(["c0"]);
      await store.node.takeSnapshot();
      await stopAll();
      expect(await hexOf(await open(path))).toEqual(["c0"]);
    });

    it("keeps its format through a recovery", async () => {
      const path = await oldDirectory([plain("c0")]);
      await (await open(path)).stop();
      await recoverLostMajority(path);
      const store = await open(path);
      await store.dispatch("ee", PATIENT);
      expect(await hexOf(store)).toEqual(["c0", "ee"]);
    });
  });

  it("does not take the bytes of a binary codec for a version", async () => {
    const commandCodec: Codec<number> = {
      encode: (value) => envelope(0, [value]).subarray(1),
      decode: (bytes) => Buffer.from(bytes).readDoubleBE(),
    };
    const node = { ...adapters(join(unpack("store-own-binary-codec"), "a")), commandCodec };
    expect(await stateOf(kept(await openReplicated({ ...SUM, node })))).toBe(107.5);
  });

  it("can be recovered offline once a node has migrated it, and not before", async () => {
    const path = await oldDirectory([plain(7)]);
    const old = filesIn(path);
    await expect(recoverLostMajority(path)).rejects.toThrow("start the node once on this directory");
    await expect(recoverAddresses(path, { a: "127.0.0.1:2" })).rejects.toThrow("start the node once");
    expect(filesIn(path)).toEqual(old);
    await (await openReplicated({ ...SUM, node: adapters(path) })).stop();
    expect(await recoverLostMajority(path)).toBe(true);
    expect(await stateOf(kept(await openReplicated({ ...SUM, node: adapters(path) })))).toBe(7);
    expect(filesIn(join(path, "before-migration"))).toEqual(old);
  });
});

describe("a migrated cluster", () => {
  const IDS = ["a", "b", "c"];
  const COUNT = { initial: { count: 0 }, reducer: ({ count }: { count: number }) => ({ count: count + 1 }) };

  function cluster() {
    const folder = unpack("store-three-one-behind-a-snapshot");
    const { peers } = JSON.parse(readFileSync(join(folder, "expected.json"), "utf8")) as {
      peers: Record<string, string>;
    };
    const network = new MemoryNetwork();
    const events: RaftEvent[] = [];
    const open = async (id: string) => {
      const node = {
        ...adapters(join(folder, id), id, network),
        peers,
        reporter: (e: RaftEvent) => void events.push(e),
      };
      return kept(await openReplicated({ ...COUNT, node }));
    };
    return { folder, events, open };
  }

  it("is not founded again by a member that starts empty", async () => {
    const { folder, events, open } = cluster();
    rmSync(join(folder, "a"), { recursive: true });
    const stores = await Promise.all(IDS.map(open));
    const [first, ...others] = await Promise.all(stores.map(stateOf));
    expect(first?.count).toBeGreaterThan(0);
    expect(others).toEqual([first, first]);
    expect(events.map(({ type }) => type)).not.toContain("ClusterBootstrapped");
  });

  long(it)("notices when a voter loses its data later", async () => {
    const { folder, events, open } = cluster();
    const stores = await Promise.all(IDS.map(open));
    for (const { node } of stores)
      await waitFor(
        node,
        (m) => Object.keys(m.membership.committed.identity?.incarnations ?? {}).length === 3,
        PATIENT,
      );
    await stopAll();
    rmSync(join(folder, "c"), { recursive: true });
    await Promise.all((await Promise.all(IDS.map(open))).map(stateOf));
    expect(events).toContainEqual(expect.objectContaining({ type: "MemberLostData", member: "c" }));
  });
});

describe("the migration refuses, and changes nothing,", () => {
  async function refused(path: string, attempt: () => Promise<unknown>, reason: RegExp): Promise<unknown> {
    const old = filesIn(path);
    const error = await attempt().catch((each: unknown) => each);
    expect(String(error)).toMatch(reason);
    expect(filesIn(path)).toEqual(old);
    return error;
  }

  it.each([true, false])("if the codec can't decode a command, with isolate: %s", async (isolate) => {
    const dataDir = await oldDirectory([plain(1), envelope(5, [], Uint8Array.of(0xc1))]);
    const open = () => openReplicated({ ...SUM, node: { id: "a", listen: "127.0.0.1:0", dataDir, isolate } });
    expect(await refused(dataDir, open, /is unchanged: `commandCodec` can't decode entry 3/)).toBeInstanceOf(
      StorageError,
    );
  });

  it("if a wrapper changes the bytes of sessionCodec", async () => {
    const inner = sessionCodec(msgpackCodec<number>());
    const codec: typeof inner = {
      encode: (command) => deflateSync(inner.encode(command)),
      decode: (bytes) => inner.decode(inflateSync(bytes)),
    };
    const path = await oldDirectory([deflateSync(plain(1))]);
    await refused(path, () => start(path, sumWithSessions(), codec), /changes the bytes of sessionCodec/);
  });

  it("if a wrapper hides the limits of the sessions", async () => {
    const inner = sumWithSessions();
    const wrapper: StateMachine<SessionCommand<number>, unknown, void, number> = {
      apply: (batch) => inner.apply(batch),
      snapshot: () => inner.snapshot(),
      restore: (chunks) => inner.restore(chunks),
      reset: () => inner.reset(),
    };
    const path = await oldDirectory(IDLE_SESSION.map(packed));
    await refused(path, () => start(path, wrapper), /let it forward `prepare`/);
  });

  it("if the codec would drop limits that are not the defaults", async () => {
    const fields = ["type", "wallTime", "session", "sequence", "ackedThrough", "command"];
    const codec: Codec<SessionCommand<number>> = {
      encode: (command) => Buffer.from(JSON.stringify(command, fields)),
      decode: (bytes) => JSON.parse(Buffer.from(bytes).toString()) as SessionCommand<number>,
    };
    const path = await oldDirectory(IDLE_SESSION.slice(0, 2).map((command) => codec.encode(command)));
    await refused(path, () => start(path, sumWithSessions(), codec), /drops its limits/);
    expect(await (await start(path, sumWithSessions(300_000), codec)).read()).toBe(1);
  });

  it("if the state machine can't restore the snapshot", async () => {
    const path = join(unpack("machine-with-sessions"), "a");
    await refused(path, () => start(path, sumWithSessions()), /can't restore the snapshot/);
  });

  it("and leaves even a torn record as it is", async () => {
    const path = join(unpack("store-one-torn-tail"), "a");
    await refused(path, () => start(path, sumWithSessions()), /can't decode entry/);
  });

  it("if the log is damaged", async () => {
    const path = join(unpack("store-one-log"), "a");
    const file = join(path, "log-0000000001");
    writeFileSync(file, readFileSync(file).fill(7, 1024, 1040));
    const error = await refused(path, () => openReplicated({ ...SUM, node: adapters(path) }), /is unchanged.*damage/);
    expect(error).toBeInstanceOf(CorruptLogError);
    expect(String(error)).toContain(file);
  });

  it("if the directory belongs to another node", async () => {
    const path = await oldDirectory([]);
    await refused(path, () => openReplicated({ ...SUM, node: adapters(path, "b") }), /belongs to nodeId a, not b/);
  });

  it("if it would overwrite the files that an earlier migration has kept", async () => {
    const path = scratch();
    const old = await oldDirectory([]);
    mkdirSync(join(path, "before-migration"));
    for (const each of [path, join(path, "before-migration")]) cpSync(old, each, { recursive: true });
    await refused(path, () => openReplicated({ ...SUM, node: adapters(path) }), /move that folder out/);
  });
});
