import { MembershipChangeError } from "../../lib/base/errors.js";
import type { PeerMessage } from "../../lib/base/ports.js";
import { SimulationError } from "../../lib/testing/simulate.js";
import type { SimulatedCluster } from "../../lib/testing/simulated-cluster.js";
import { MEMBERSHIP_OPERATION_NAMES } from "../../lib/testing/simulation/operators.js";
import type { SimulatedNode } from "../../lib/testing/simulation/run.js";
import type { SimulatedServer } from "../../lib/testing/simulation/server.js";
import { simulate, type SimulationOptions } from "../system/simulation/simulate.js";
import { KeptSeeds } from "../support/kept-seeds.js";
import { CHURN } from "./random-simulations.js";

jest.setTimeout(900_000); // a test searches all seeds if its kept seed misses

const seeds = new KeptSeeds();

describe("a simulation with frequent membership changes", () => {
  test("gives the same result when the same seed runs again", async () => {
    const [once, again] = [
      await simulate({ seed: 5, turns: 500, plan: CHURN }),
      await simulate({ seed: 5, turns: 500, plan: CHURN }),
    ];
    expect(again).toEqual(once);
  });

  test.each([1, 2, 3, 4])("works with %i initial nodes", async (nodes) => {
    for (const seed of [1, 2, 3])
      expect((await simulate({ seed, nodes, turns: 500, plan: CHURN })).committed).toBeGreaterThan(1);
  });
});

describe("the membership invariants fail", () => {
  test("when added servers acknowledge entries that they do not have", async () => {
    const failure = await failureOf(
      {
        tamper: (cluster) => {
          // Drop heartbeats with a commit index to added servers. An index past the end of the log would break another
          // invariant first.
          cluster.network.intercept((_from, to, message) =>
            message.type === "heartbeat" && message.commit > 0 && !isFounder(to) ? "drop" : "deliver",
          );
          forging((message, from) => {
            if (message.type !== "appendRejected" || message.rejected === 0 || isFounder(from)) return message;
            return {
              type: "appendReply",
              term: message.term,
              round: message.round,
              matched: message.rejected,
              willing: true,
              promiseMs: 100,
            };
          })(cluster);
        },
      },
      /durable/,
    );
    expect(failure.message).toMatch(
      /durable on a majority \(§5\.3, §5\.4\.2\): entry \d+ of term \d+ is on the disks of .* alone, in \{/,
    );
  });

  test("when a node reports a failed change as done", async () => {
    const failure = await failureOf({
      tamper: changing((ask, node) =>
        ask.catch(() => ({
          index: node.metrics.value.membership.effectiveIndex,
          configuration: node.metrics.value.membership.effective,
        })),
      ),
    });
    expect(failure.message).toContain("a change that is done is in the committed configurations: ");
  });

  test("when a node reports a completed change as refused", async () => {
    const failure = await failureOf({
      tamper: changing(async (ask) => {
        const { configuration } = await ask;
        throw new MembershipChangeError("for no reason", configuration);
      }),
    });
    expect(failure.message).toMatch(
      /refused changes never take effect: n\d+#\d+ is in the configuration at \d+; the caller was told: .*for no reason/,
    );
  });

  test("when a member is wiped", async () => {
    const failure = await failureOf({
      tamper: ({ clock, servers }) => void clock.schedule(2000, () => servers[0]?.retire()),
      plan: { ...CHURN, operations: ["add"] },
    });
    expect(failure.message).toContain("only servers that are removed for good are wiped: n1 is wiped");
  });

  test("when the leader keeps changing after the faults", async () => {
    const failure = await failureOf({
      plan: { ...CHURN, operations: MEMBERSHIP_OPERATION_NAMES, faults: [] },
      tamper: function depose(cluster) {
        if (cluster.faults.isOver) for (const { callable } of cluster.servers) callable?.node.stepDown();
        cluster.clock.schedule(cluster.electionTimeoutMs, () => depose(cluster));
      },
    });
    expect(failure.message).toMatch(/liveness: without faults/);
  });
});

/** Simulates up to 12 seeds. Returns the error of the first seed that fails with a message of this kind. */
async function failureOf(options: Omit<SimulationOptions, "seed">, kind = /./): Promise<SimulationError> {
  for (const seed of seeds.upTo(12)) {
    try {
      await simulate({ seed, turns: 1000, plan: CHURN, ...options });
    } catch (error) {
      if (!(error instanceof SimulationError)) throw error;
      if (!kind.test(error.message)) continue;
      seeds.keep(seed);
      return error;
    }
  }
  throw new Error("no seed failed");
}

function isFounder(id: string): boolean {
  return /^n[1-5]$/.test(id);
}

/** Replaces every message `m` in the network by `forge(m)`. */
function forging(forge: (message: PeerMessage, from: string) => PeerMessage): (cluster: SimulatedCluster) => void {
  return ({ network }) => {
    const make = network.transport.bind(network);
    network.transport = () => {
      const transport = make();
      const send = transport.send.bind(transport);
      transport.send = (to, message) => send(to, forge(message, transport.identity?.nodeId ?? ""));
      return transport;
    };
  };
}

type Change = ReturnType<SimulatedNode["changeMembership"]>;

/** Replaces the answer `a` of a node to a membership change by `answer(a)`. */
function changing(answer: (ask: Change, node: SimulatedNode) => Change): (cluster: SimulatedCluster) => void {
  const tamperWith = (server: SimulatedServer): void => {
    const boot = server.boot.bind(server);
    server.boot = () => {
      boot();
      const node = server.run?.node;
      if (node === undefined) return;
      const ask = node.changeMembership.bind(node);
      node.changeMembership = (...args) => answer(ask(...args), node);
    };
  };
  return (cluster) => {
    cluster.servers.forEach(tamperWith);
    const add = cluster.addServer.bind(cluster);
    cluster.addServer = (founders) => {
      const server = add(founders);
      tamperWith(server);
      return server;
    };
  };
}
