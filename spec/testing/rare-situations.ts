import type { Transport } from "../../lib/base/ports.js";
import { isJoint } from "../../lib/core/configuration.js";
import type { SimulatedCluster } from "../../lib/testing/simulated-cluster.js";
import type { SimulationOptions } from "../system/simulation/simulate.js";
import { defined } from "../support/defined.js";

interface RareSituation {
  readonly options: Omit<SimulationOptions, "seed" | "tamper">;
  /** Brings the situation about, and calls `occurred` when it is there. */
  readonly cause: (cluster: SimulatedCluster, occurred: () => void) => void;
}

const QUIET = {
  workload: "journal",
  faults: [],
  operations: [],
  hasRollouts: false,
  endsWithSlowElection: false,
} as const;

/** Situations in which a random seed has broken an invariant. Each is brought about on purpose, because seeds drift. */
export const RARE_SITUATIONS: Readonly<Record<string, RareSituation>> = {
  "a founder loses its first entry, and writes a different one": {
    options: {
      nodes: 3,
      turns: 40,
      plan: { ...QUIET, syncLatencyMs: [10, 30] },
    },
    cause(cluster, occurred) {
      const { log } = cluster.invariants;
      const firstEntries = new Set<string>();
      const noteAppended = log.noteAppended.bind(log);
      log.noteAppended = (property, id, entry, previousTerm) => {
        const server = defined(cluster.servers.find((each) => each.id === id));
        if (firstEntries.size === 0) {
          server.crash("crashes");
          cluster.betweenTurns(() => server.loseDisk());
        }
        if (entry.index === 1 && entry.term === 1) firstEntries.add(entry.payload.join());
        if (firstEntries.size > 1) occurred();
        noteAppended(property, id, entry, previousTerm);
      };
    },
  },

  "a leader has stopped, and its busy application has not heard of that": {
    options: {
      nodes: 3,
      turns: 150,
      plan: { ...QUIET, threadShare: 1, areLeasesSafe: true, clockRates: [1] },
    },
    cause(cluster, occurred) {
      const stopped = new Set<unknown>();
      onEachTransport(cluster, (transport) => {
        const [start, stop] = [transport.start.bind(transport), transport.stop.bind(transport)];
        let id: string;
        transport.start = (identity) => ((id = identity.nodeId), start(identity));
        transport.stop = () => (stopped.add(cluster.servers.find((server) => server.id === id)?.run), stop());
      });
      const stopWhileBusy = (id: string): void => {
        const server = defined(cluster.servers.find((each) => each.id === id));
        server.stop();
        cluster.clock.schedule(0.1, () => server.run?.block(3000));
      };
      const observeTurn = cluster.observeTurn.bind(cluster);
      cluster.observeTurn = (id, runId, turn) => {
        const seemsToLead = cluster.servers.some(
          ({ run }) => run !== null && stopped.has(run) && run.node.metrics.value.leadership?.leaseValid === true,
        );
        if (turn.events.some(({ type }) => type === "LeadershipEstablished")) {
          if (seemsToLead) occurred();
          else if (stopped.size === 0) cluster.clock.schedule(50, () => stopWhileBusy(id));
        }
        observeTurn(id, runId, turn);
      };
    },
  },

  "a change becomes joint just as all members have caught up": {
    options: { nodes: 3, turns: 100, plan: QUIET },
    cause(cluster, occurred) {
      const runUntil = cluster.runUntil.bind(cluster);
      let waits = 0;
      cluster.runUntil = async (isDone) => {
        await runUntil(isDone);
        // After the faults, the simulation waits for rollouts, for a commit, and then for all members to apply it.
        if (!cluster.faults.isOver || (waits += 1) !== 3) return;
        const leader = defined(cluster.servers.find(({ isLeading }) => isLeading));
        const other = defined(cluster.servers.find((server) => server !== leader));
        void defined(leader.run)
          .node.changeMembership({ demote: [other.id] })
          .catch((error: unknown) => cluster.fail(error));
        await runUntil(() => isJoint(cluster.configuration));
        occurred();
      };
    },
  },
};

function onEachTransport({ network }: SimulatedCluster, change: (transport: Transport) => void): void {
  const make = network.transport.bind(network);
  network.transport = () => {
    const transport = make();
    change(transport);
    return transport;
  };
}
