import { execFile } from "node:child_process";
import dns from "node:dns";
import { once } from "node:events";
import { rmSync } from "node:fs";
import net from "node:net";
import { promisify } from "node:util";
import threads from "node:worker_threads";
import { ConfigError, OutdatedError } from "../../../lib/base/errors.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import {
  openSession,
  type RaftNode,
  type SessionCommand,
  type SessionResult,
  waitFor,
  withSessions,
} from "../../../lib/index.js";
import { FORMAT } from "../../../lib/core/versions.js";
import { openRaftNode, openReplicated } from "../../../lib/open/open.js";
import { saveBackup } from "../../../lib/ops/recovery/index.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { transpile, type Transpiled } from "../../support/transpile.js";
// Compiles the code of the worker thread now, and not during the first test.
import "./fixture.js";

const run = promisify(execFile);
const alone = { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0" } as const;

describe("a thread of its own, which is the default", () => {
  let dataDir: string;
  beforeEach(() => {
    dataDir = temporaryDirectory();
  });
  afterEach(() => rmSync(dataDir, { recursive: true, force: true }));

  it("has the application's settings for DNS and connections", async () => {
    const settings = () =>
      [
        dns.getDefaultResultOrder(),
        net.getDefaultAutoSelectFamily(),
        net.getDefaultAutoSelectFamilyAttemptTimeout(),
      ] as const;
    const set = (...[order, autoSelects, timeoutMs]: ReturnType<typeof settings>): void => {
      dns.setDefaultResultOrder(order);
      net.setDefaultAutoSelectFamily(autoSelects);
      net.setDefaultAutoSelectFamilyAttemptTimeout(timeoutMs);
    };
    const report = `;setImmediate(() => {
      const [dns, net] = ["dns", "net"].map((name) => process.getBuiltinModule(name));
      const settings = [dns.getDefaultResultOrder(), net.getDefaultAutoSelectFamily(), net.getDefaultAutoSelectFamilyAttemptTimeout()];
      new BroadcastChannel("settings").postMessage(settings);
    });`;
    const [{ Worker }, before, channel] = [threads, settings(), new threads.BroadcastChannel("settings")];
    const spy = jest
      .spyOn(threads, "Worker")
      .mockImplementationOnce((code, options) => new Worker(`${String(code)}\n${report}`, options));
    try {
      set("ipv6first", false, 1234);
      const reported = once(channel, "message");
      await (await openRaftNode({ ...alone, dataDir, stateMachine: new ListMachine() })).stop();
      expect(await reported).toMatchObject([{ data: ["ipv6first", false, 1234] }]);
    } finally {
      set(...before);
      spy.mockRestore();
      channel.close();
    }
  });

  it("works with saveBackup", async () => {
    const counter = { reducer: (sum: number, by: number) => sum + by, initial: 0 };
    const store = await openReplicated({ ...counter, node: { ...alone, dataDir } });
    const { index } = await store.dispatch(2);
    const { last } = await saveBackup(store.node, `${dataDir}/backup`).finally(() => store.stop());
    expect(last.index).toBe(index);
  });

  long(it.each([false, true]))("S99 an older reducer stops applying (after a snapshot: %p)", async (hasSnapshot) => {
    const open = (version: number) =>
      openReplicated({
        node: { ...alone, dataDir },
        reducer: (sum: number, by: number) => sum + by,
        initial: 0,
        version,
      });
    for (const version of [1, 2]) {
      const store = await open(version);
      await store.dispatch(version);
      if (hasSnapshot) await store.node.takeSnapshot();
      await store.stop();
    }
    const old = await open(1);
    await waitFor(old.node, ({ isOutdated }) => isOutdated, { timeoutMs: 600_000 });
    await expect(old.node.read().finally(() => old.stop())).rejects.toThrow(OutdatedError);
    expect(old.state.value).toBe(hasSnapshot ? 0 : 1);
  });

  long(it)("agrees on a new version of the reducer before the first action that needs it", async () => {
    const counter = { node: { ...alone, dataDir }, reducer: (sum: number, by: number) => sum + by, initial: 0 };
    const old = await openReplicated(counter);
    await old.dispatch(1).finally(() => old.stop());
    await using store = await openReplicated({ ...counter, version: 1, versionOf: (by) => (by < 0 ? 1 : 0) });
    await store.dispatch(2);
    expect(await store.node.upgrade()).toEqual({ machine: 0, format: FORMAT });
    await store.dispatch(-5);
    expect(store.metrics.value.versions?.agreed).toEqual({ machine: 1, format: FORMAT });
    expect(store.state.value).toBe(-2);
  });

  it("works with openReplicated", async () => {
    const store = await openReplicated<number, number>({
      node: { ...alone, dataDir },
      reducer: (sum, by) => sum + by,
      initial: 0,
    });
    const seen: number[] = [];
    store.state.subscribe((value) => seen.push(value));
    const { index } = await store.dispatch(2);
    expect(store.state.value).toBe(2);
    await store.dispatch(3);
    expect(seen).toEqual([0, 2, 5]);
    const actions: number[] = [];
    await new Promise<void>((resolve) => {
      store.actions({ from: index }).subscribe(({ action }) => {
        if (actions.push(action) === 2) resolve();
      });
    });
    expect(actions).toEqual([2, 3]);
    expect(store.node.metrics.value.role).toBe("leader");
    await store.stop();
  });

  it("works with openRaftNode and with sessions", async () => {
    const events: string[] = [];
    const machine = withSessions(new ListMachine(), { resultCodec: msgpackCodec<number>() });
    const node: RaftNode<SessionCommand<string>, SessionResult<number>, string, string[]> = await openRaftNode(
      { ...alone, dataDir, stateMachine: machine },
      (created) => created.events.subscribe(({ type }) => events.push(type)),
    );
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    const session = await openSession(node);
    expect((await session.propose("one")).value).toBe(1);
    await session.close();
    await node.stop();
    expect(events[0]).toBe("NodeStarted");
    expect(events).toEqual(expect.arrayContaining(["SessionOpened", "SessionClosed"]));
    expect(events.at(-1)).toBe("NodeStopped");
  });

  it("is refused together with options that can't be sent to another thread", async () => {
    await expect(
      openRaftNode({
        ...alone,
        dataDir,
        stateMachine: new ListMachine(),
        isolate: true,
        turnObserver: () => undefined,
      }),
    ).rejects.toBeInstanceOf(ConfigError);
  });
});

long(describe)("a process with an isolated node", () => {
  let scripts: Transpiled;
  let dataDir: string;
  beforeAll(() => {
    scripts = transpile(["spec/node/isolate/children/whole-life.ts", "lib/node/isolate/worker.ts"]);
    dataDir = temporaryDirectory();
  });
  afterAll(() => {
    scripts.dispose();
    rmSync(dataDir, { recursive: true, force: true });
  });
  const live = async (how: string): Promise<string> =>
    (await run(process.execPath, [scripts.file("spec/node/isolate/children/whole-life.ts"), dataDir, how])).stdout;

  it("exits by itself after the node has stopped or its thread has died", async () => {
    expect(await live("stop")).toBe("sum 5\nthe end\n");
    expect(await live("die")).toMatch(
      /^sum 10\nFatalError: isolate failed: the node's thread ended unexpectedly, with exit code 1\. .*\n(FatalError\n)?the end\n$/,
    );
  });
});

describe("a process that enables the mock timers of node:test before it opens a node with a dataDir", () => {
  const SCRIPT = "spec/node/isolate/children/mock-timers.ts";

  long(it.each([true, false]))("runs that node and later ones in real time (isolate: %s)", async (isolate) => {
    const dataDir = temporaryDirectory();
    try {
      const args = [transpile([SCRIPT]).file(SCRIPT), dataDir, String(isolate)];
      const { stdout } = await run(process.execPath, args, { timeout: 60_000 });
      expect(stdout).toBe("sum 1\nsum 2\n");
    } finally {
      rmSync(dataDir, { recursive: true, force: true });
    }
  });
});
