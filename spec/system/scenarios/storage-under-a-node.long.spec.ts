import { rmSync } from "node:fs";
import { FatalError, RaftError } from "../../../lib/base/errors.js";
import { waitFor } from "../../../lib/index.js";
import { createRaftNode } from "../../../lib/open/open.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { MemoryNetwork } from "../../../lib/node/transport/memory.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import type { ListNode } from "../../support/memory-cluster.js";
import { rejectionsReported } from "../../support/unhandled.js";

const WORDS = ["one", "two", "three", "four"];

describe("failed writes of FileStorage", () => {
  it.each([
    ["S62", "EIO: i/o error, fdatasync"],
    ["S65", "ENOSPC: no space left on device"],
  ])(
    "%s a node stops with a fatal error if a write fails with %s, and has every acknowledged entry after a restart",
    async (_, failure) => {
      let failing = 0;
      for (let hasFailed = true; hasFailed; failing++) {
        const path = temporaryDirectory();
        try {
          // Each round lets one more write succeed, until a whole round has no failure.
          const life = await runUntilFailure(path, failing, failure);
          hasFailed = life.hasFailed;
          const { words } = await runUntilFailure(path, Infinity, failure);
          expect(words.slice(0, life.acknowledged.length)).toEqual(life.acknowledged);
          expect(WORDS).toEqual(words.slice(-WORDS.length));
        } finally {
          rmSync(path, { recursive: true, force: true });
        }
      }
      // The node writes at least once for the election, and once for each word.
      expect(failing).toBeGreaterThan(WORDS.length);
      await rejectionsReported();
    },
  );
});

/** Starts a node, proposes words until the write with the index `failing` fails, and stops the node. */
async function runUntilFailure(
  path: string,
  failing: number,
  failure: string,
): Promise<{ readonly hasFailed: boolean; readonly acknowledged: string[]; readonly words: string[] }> {
  let writes = 0;
  let hasFailed = false;
  const storage = new FileStorage({
    path,
    aroundWrite: (write) => {
      hasFailed ||= writes++ === failing;
      return hasFailed ? Promise.reject(new Error(failure)) : write();
    },
  });
  const stateMachine = new ListMachine();
  const transport = new MemoryNetwork().transport();
  const node: ListNode = createRaftNode({
    id: "a",
    peers: { a: "" },
    storage,
    transport,
    stateMachine,
    electionTimeoutMinMs: 30,
    electionTimeoutMaxMs: 60,
    heartbeatIntervalMs: 10,
  });
  const acknowledged: string[] = [];
  let ended: unknown = null;
  node.events.subscribe({ error: (error: unknown) => (ended = error) });
  try {
    await node.start();
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    for (const word of WORDS) await node.propose(word).then(() => acknowledged.push(word));
    await node.read("");
  } catch (error) {
    expect(error).toBeInstanceOf(RaftError);
    expect(hasFailed).toBe(true);
    expect(ended).toBeInstanceOf(FatalError);
    expect(String((ended as FatalError).cause)).toContain(failure);
    expect(node.metrics.value.runningState).toBe("failed");
    await expect(node.propose("more")).rejects.toMatchObject({ name: "StoppedError" });
  }
  await node.stop();
  return { hasFailed, acknowledged, words: stateMachine.words };
}
