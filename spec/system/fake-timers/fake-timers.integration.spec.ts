import { execFile } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { promisify } from "node:util";
import { openRaftNode } from "../../../lib/index.js";
import { scratchDirectories } from "../../sqlite/support.js";
import { ListMachine } from "../../support/list-machine.js";
import { long, longUnless } from "../../support/long.js";
import { reservePorts } from "../../support/ports.js";
import { transpile } from "../../support/transpile.js";
import { ITEMS, type Kind, KINDS, live } from "./life.js";

const scratch = scratchDirectories();
afterEach(() => jest.useRealTimers());

/** A process that waits for a fake timer either hangs, or ends without its output. */
async function outputOf(script: string, ...args: string[]): Promise<string> {
  const path = `spec/system/fake-timers/${script}`;
  return (await promisify(execFile)(process.execPath, [transpile([path]).file(path), ...args], { timeout: 120_000 }))
    .stdout;
}

describe("a large member with a dataDir", () => {
  const LIVED = { count: ITEMS + 2, isBackupCurrent: true };
  const kinds = Object.keys(KINDS) as Kind[];

  describe.each([true, false])("and isolate: %s, opens, writes, is saved, stops and opens again", (isolate) => {
    for (const kind of kinds)
      longUnless(isolate && kind === "openDatabase", it)(`under the fake timers of node:test (${kind})`, async () => {
        const output = await outputOf("live-under-mock-timers.ts", kind, String(isolate), scratch());
        expect(JSON.parse(output)).toEqual(LIVED);
      });

    long(it.each(kinds))("under those of Jest, which also stop nextTick and queueMicrotask (%s)", async (kind) => {
      jest.useFakeTimers();
      expect(await live(kind, isolate, scratch())).toEqual(LIVED);
    });
  });
});

test("a node without a thread of its own dials its peer again under fake timers", async () => {
  const [port] = await reservePorts(1);
  let dials = 0;
  const peer = createServer((socket) => {
    socket.destroy();
    if ((dials += 1) === 2) peer.close();
  });
  await once(peer.listen(port, "127.0.0.1"), "listening");
  const closed = once(peer, "close");
  jest.useFakeTimers();
  const own = { id: "a", listen: "127.0.0.1:0", dataDir: scratch(), isolate: false, stateMachine: new ListMachine() };
  const node = await openRaftNode({ ...own, peers: { a: "127.0.0.1:1", b: `127.0.0.1:${port}` } });
  await closed;
  await node.stop();
  expect(dials).toBe(2);
});

describe("if rxraft was imported under fake timers", () => {
  long(it)("that had faked only setInterval, a member still ignores all later ones", async () => {
    expect(await outputOf("import-under-mock-intervals.ts", scratch())).toBe("1\n");
  });

  long(it.each([true, false]))("a later member and a test cluster run in real time (isolate: %s)", async (isolate) => {
    expect(await outputOf("import-under-mock-timers.ts", scratch(), String(isolate))).toBe("11 22\n");
  });
});
