import type { PeerMessage } from "../../lib/base/ports.js";
import { SimulationError } from "../../lib/testing/simulate.js";
import type { SimulatedCluster } from "../../lib/testing/simulated-cluster.js";
import { simulate, type SimulationOptions } from "../system/simulation/simulate.js";
import { long, longButFirst } from "../support/long.js";
import { KeptSeeds } from "../support/kept-seeds.js";
import { RANDOM_SIMULATIONS } from "./random-simulations.js";
import { RARE_SITUATIONS } from "./rare-situations.js";

const seeds = new KeptSeeds();

longButFirst(test.each)(Object.entries(RANDOM_SIMULATIONS))(
  "a simulated cluster keeps every invariant after every turn, and converges once the faults end: %s",
  async (_, options) => {
    await expect(simulate({ ...options, seed: 1 })).resolves.toMatchObject({ seed: 1 });
  },
);

describe("a simulation", () => {
  long(test)("gives the same result when the same seed runs again", async () => {
    expect(await simulate({ seed: 11, turns: 500 })).toEqual(await simulate({ seed: 11, turns: 500 }));
  });

  long(test)("differs for each seed", async () => {
    const digests = await Promise.all([1, 2, 3].map(async (seed) => (await simulate({ seed, turns: 50 })).digest));
    expect(new Set(digests).size).toBe(3);
  });

  const expectCommits = async (nodes: number) =>
    expect((await simulate({ seed: 1, nodes, turns: 300 })).committed).toBeGreaterThan(1);
  test.each([1, 3])("works with %i nodes", expectCommits);
  long(test.each([2, 4, 7]))("works with %i nodes", expectCommits);

  long(test)("loses no call when there are no faults", async () => {
    const { counts } = await simulate({
      seed: 1,
      turns: 600,
      plan: {
        faults: [],
        operations: [],
        link: { lossRate: 0, duplicateRate: 0, delayMs: [1, 3] },
        maxBurst: 3,
        sessionShare: 0,
      },
    });
    expect(Object.keys(counts.faults)).toEqual([]);
    expect(counts.calls["propose done"]).toBeGreaterThan(50);
    expect(Object.keys(counts.calls).filter((name) => name.includes("lost"))).toEqual([]);
  });
});

long(test)(
  "no server stops applying while the state machine is upgraded and rolled back, one server at a time",
  async () => {
    const notes: string[] = [];
    const agreed = new Set<number>();
    const tamper = (cluster: SimulatedCluster): void => {
      const note = cluster.note.bind(cluster);
      cluster.note = (text) => {
        notes.push(text);
        for (const { run } of cluster.servers) agreed.add(run?.node.metrics.value.versions?.agreed.machine ?? 0);
        note(text);
      };
    };
    const plan = {
      hasRollouts: true,
      faults: ["stop"],
      faultGapMs: [50, 300],
      operations: ["snapshot", "transfer"],
    } as const;
    // About one seed in three has a roll-back.
    for (const seed of [1, 4, 7]) await simulate({ seed, nodes: 3, turns: 600, plan, tamper });
    expect(notes).toContainEqual(expect.stringContaining("is rolled back"));
    expect([...agreed]).toContain(1);
  },
);

long(test)("a node that stops answers the callers that wait for a slow snapshot", async () => {
  const snapshot = { chunkBytes: 100, chunkDelayMs: [1, 20] } as const;
  for (const seed of [1, 2, 4]) {
    const plan = {
      faults: ["stop"],
      faultGapMs: [100, 800],
      operations: ["snapshot"],
      operationGapMs: [5, 60],
      snapshot,
    } as const;
    await expect(simulate({ seed, turns: 500, plan })).resolves.toMatchObject({ seed });
  }
});

long(test)(
  "the operator removes a corrupt voter when only a bare majority is left and no spare server exists",
  async () => {
    const plan = { faults: ["bit rot"], faultGapMs: [100, 300], operations: [], spareServers: 0 } as const;
    let cluster!: SimulatedCluster;
    await simulate({ seed: 1, nodes: 4, turns: 500, plan, tamper: (made) => void (cluster = made) });
    expect(cluster.configuration.voters.length).toBeLessThan(4);
  },
);

test.each(Object.entries(RARE_SITUATIONS))("the invariants hold when %s", async (_, { options, cause }) => {
  const occurred = jest.fn();
  await simulate({ ...options, seed: 1, tamper: (cluster) => cause(cluster, occurred) });
  expect(occurred).toHaveBeenCalled();
});

describe("the invariants fail", () => {
  test("when a disk acknowledges writes before it has synced them", async () => {
    const failure = await failureOf({
      tamper: ({ servers }) => {
        for (const { disk } of servers) {
          const submit = disk.submit.bind(disk);
          disk.submit = (operation) => {
            // A server's first write is part of its start, which the simulation never interrupts.
            if (operation.type === "append" && operation.write.id === 0) return submit(operation);
            void submit(operation).catch(() => undefined);
            return Promise.resolve();
          };
        }
      },
      plan: { syncLatencyMs: [5, 20] },
    });
    expect(failure.message).toMatch(/durable before it is acknowledged \(figure 2\): n\d /);
  });

  test("when a crash undoes a change of the term and vote on disk", async () => {
    const failure = await failureOf({
      plan: { faults: ["crash"] },
      tamper: ({ servers }) => {
        for (const { disk } of servers) {
          const crash = disk.crash.bind(disk);
          disk.crash = (options) => {
            crash(options);
            disk.image.hardState = { term: 1, votedFor: null };
          };
        }
      },
    });
    expect(failure.message).toContain("term and vote on disk are never taken back (§5.2)");
  });

  test("when a crash removes acknowledged entries", async () => {
    const failure = await failureOf({
      plan: { faults: ["power cut", "crash"] },
      tamper: ({ servers }) => {
        for (const { disk } of servers) {
          const crash = disk.crash.bind(disk);
          disk.crash = (options) => {
            crash(options);
            disk.image.entries.truncateAfter(disk.image.entries.first);
            disk.image.commit = null; // otherwise the node itself notices the loss
          };
        }
      },
    });
    expect(failure.message).toMatch(
      /committed entries survive|Leader Completeness|State Machine Safety|correct servers send only valid messages/,
    );
  });

  long(test)("when votes are forged on the wire", async () => {
    const failure = await failureOf({
      tamper: forging((message) =>
        message.type === "voteReply" || message.type === "preVoteReply" ? { ...message, granted: true } : message,
      ),
    });
    expect(failure.message).toMatch(
      /leaders are elected by a majority \(§5\.2, §6\)|Election Safety \(§5\.2\)|Leader Completeness \(§5\.4\)|leases exclude|both lead term/,
    );
  });

  test("when acknowledgements are forged on the wire", async () => {
    const failure = await failureOf({
      tamper: forging((message) =>
        message.type === "appendRejected"
          ? {
              type: "appendReply",
              term: message.term,
              round: message.round,
              matched: message.rejected,
              willing: true,
              promiseMs: 100,
            }
          : message,
      ),
    });
    expect(failure.message).toMatch(
      /commits are of the own term and durable on a majority|correct servers send only valid messages|State Machine Safety/,
    );
  });

  long(test)("when the state in a snapshot does not belong to the snapshot's index", async () => {
    const failure = await failureOf({
      plan: { sessionShare: 0 }, // a snapshot that lacks a session would break another invariant first
      tamper: ({ servers }) => {
        for (const { disk } of servers) {
          const submit = disk.submit.bind(disk);
          let first: typeof disk.image.snapshot = null;
          disk.submit = (operation) => {
            if (operation.type !== "saveSnapshot") return submit(operation);
            first ??= operation.snapshot;
            const { meta } = operation.snapshot;
            return submit({
              ...operation,
              snapshot: { meta: { ...meta, bytes: first.meta.bytes }, chunks: first.chunks },
            });
          };
        }
      },
    });
    expect(failure.message).toMatch(/every server gives the same results: n\d/);
  });

  test("when a node fails without an injected fault", async () => {
    const failure = await failureOf({
      plan: { faults: [] },
      tamper: ({ clock, servers }) => void clock.schedule(500, () => servers[0]?.disk.failNextSync()),
    });
    expect(failure.message).toMatch(/n1 failed without an injected fault: append/);
  });

  test("with a replay command that keeps an infinite time of the plan", async () => {
    const failure = await failureOf({
      plan: { schedule: [{ fault: "crash", untilMs: Infinity }] },
      tamper: (cluster) => cluster.fail(new Error("on purpose")),
    });
    expect(failure.message).toContain('"untilMs":Infinity');
  });

  test("with an error that has the seed, the turn, the replay command and the latest events", async () => {
    const failure = await failureOf({
      tamper: (cluster) => {
        const observe = cluster.observeTurn.bind(cluster);
        cluster.observeTurn = (id, runId, turn) => {
          observe(id, runId, turn);
          const isAppend = turn.inputs.some((input) => input.type === "message" && input.message.type === "append");
          if (isAppend && cluster.transcript.turns > 100) cluster.fail(new Error("on purpose"));
        };
      },
    });
    const lines = failure.message.split("\n");
    expect(lines[0]).toMatch(/^seed 1, turn \d+, at [\d.]+ ms: on purpose$/);
    expect(lines[1]).toBe("replay: await simulate({ seed: 1, nodes: 5, turns: 2000 });");
    expect(lines.length).toBeGreaterThan(50);
    expect(lines.some((line) => /#\d+ n\d-\d {2}← n\d: append\(t\d+ r\d+, after \d+\/\d+/.test(line))).toBe(true);
  });
});

/** Simulates up to 10 seeds. Returns the error of the first seed that fails. */
async function failureOf(options: Omit<SimulationOptions, "seed">): Promise<SimulationError> {
  for (const seed of seeds.upTo(10)) {
    try {
      await simulate({ seed, ...options });
    } catch (error) {
      if (!(error instanceof SimulationError)) throw error;
      seeds.keep(seed);
      return error;
    }
  }
  throw new Error("no seed failed");
}

/** Replaces every message `m` in the network by `forge(m)`. */
function forging(forge: (message: PeerMessage) => PeerMessage): (cluster: SimulatedCluster) => void {
  return ({ network }) => {
    const make = network.transport.bind(network);
    network.transport = () => {
      const transport = make();
      const send = transport.send.bind(transport);
      transport.send = (to, message) => send(to, forge(message));
      return transport;
    };
  };
}
