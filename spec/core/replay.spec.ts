import { deserialize, serialize } from "node:v8";
import { withParsedPeers } from "../../lib/base/peers-option.js";
import { msgpackCodec } from "../../lib/base/codec/index.js";
import { RaftCore } from "../../lib/core/raft.js";
import type { Restored } from "../../lib/core/state.js";
import type { Input } from "../../lib/core/turn.js";
import { resolveOptions } from "../../lib/node/engine/options.js";
import type { ObservedTurn } from "../../lib/node/engine/turn-loop.js";
import { MemoryStorage } from "../../lib/node/storage/memory.js";
import { defined } from "../support/defined.js";
import { MemoryCluster } from "../support/memory-cluster.js";
import { runWithFaults } from "../support/run-with-faults.js";

/** A turn in a form that could be written to a file. */
interface RecordedTurn {
  readonly now: number;
  readonly inputs: Buffer;
  readonly output: string;
  readonly status: string;
}

interface Recording {
  readonly startedAt: number;
  readonly turns: RecordedTurn[];
}

function record({ now, inputs, output, status }: ObservedTurn): RecordedTurn {
  return { now, inputs: serialize(inputs), output: written(output), status: written(status()) };
}

/** Converts a value to JSON, with byte arrays as hexadecimal digits. */
function written(value: unknown): string {
  return JSON.stringify(value, function (this: Record<string, unknown>, key: string, plain: unknown) {
    const original = this[key];
    return original instanceof Uint8Array ? Buffer.from(original).toString("hex") : plain;
  });
}

describe("a recorded run", () => {
  test("gives the same outputs, byte for byte, from a new core with the same options and restored state", async () => {
    const recordings = new Map<string, Recording>();
    const cluster = new MemoryCluster({
      settings: (id) => {
        const recording: Recording = { startedAt: cluster.clock.now(), turns: [] };
        const runs = [...recordings.keys()].filter((runId) => runId.startsWith(`${id}-`)).length;
        recordings.set(`${id}-${runs + 1}`, recording);
        return { turnObserver: (turn) => recording.turns.push(record(turn)) };
      },
    });
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    const leader = await cluster.leader();
    const { node } = leader;
    await defined(cluster.others(leader)[0]).node.read(""); // its input names the follower, and so saves a round
    for (let i = 0; i < 40; i += 1) {
      const answered = node.propose(`calm-${i}`);
      await cluster.settle();
      await answered;
    }
    await runWithFaults(cluster, { rounds: 12 });

    // Replays the first run of each node. This run began with an empty store, so its restored state is known.
    let replayed = 0;
    for (const id of cluster.ids) {
      const { options } = defined(
        cluster.runs.find((run) => run.id === id),
        `a run of ${id}`,
      );
      const { startedAt, turns } = defined(recordings.get(`${id}-1`), `the recording of ${id}`);
      const { core: coreOptions } = resolveOptions({
        commandCodec: msgpackCodec<string>(),
        ...withParsedPeers(options),
      });
      const core = new RaftCore(coreOptions, await restoredAtFirst(id), startedAt);
      turns.forEach((turn, i) => {
        const output = core.turn(turn.now, deserialize(turn.inputs) as Input[]);
        if (written(output) !== turn.output)
          throw new Error(`turn ${i} of ${id} differs:\n${written(output)}\nwas\n${turn.output}`);
        expect(written(core.status())).toBe(turn.status);
        replayed += 1;
      });
    }
    expect(replayed).toBeGreaterThan(500);
    await cluster.stop();
  });
});

/** The state that a node restores when it starts for the first time. */
function restoredAtFirst(id: string): Promise<Restored> {
  return new MemoryStorage(new MemoryCluster().disk(id)).open({ clusterId: "rxraft", nodeId: id });
}
