import { FAULT_NAMES } from "../../lib/testing/simulation/faults.js";
import { simulate, type SimulationOptions } from "../system/simulation/simulate.js";
import { long } from "../support/long.js";
import { hideWordingFromTranscripts } from "../support/without-wording.js";

/**
 * Simulations with their expected digests. A digest is a hash of every message, write and event of every turn, and of
 * every answer to a client. It is the same on every machine, and under any load.
 *
 * The digest changes with the protocol, with the fields of events and messages and their order, with the division of
 * the work into turns, and with the simulation itself. After such a change, enter the new digest here. If a refactoring
 * or an optimization changes the digest, find the cause first. The wording of messages is no part of it.
 */
const PINNED: readonly (SimulationOptions & { readonly digest: string; readonly committed: number })[] = [
  { seed: 11, turns: 500, plan: { workload: "journal" }, digest: "a9b89fc2f554cdfd", committed: 117 },
  {
    seed: 12,
    turns: 500,
    plan: { workload: "key-value", faults: FAULT_NAMES, faultGapMs: [0, 60] },
    digest: "9943c7cec97a1e80",
    committed: 74,
  },
  {
    seed: 16,
    turns: 500,
    plan: { workload: "key-value", roamingClients: 3 },
    digest: "6fc919c45c0bf71e",
    committed: 43,
  },
  { seed: 18, nodes: 3, turns: 300, plan: { workload: "store" }, digest: "108cc351d94c012d", committed: 80 },
];

beforeEach(hideWordingFromTranscripts);
afterEach(() => jest.restoreAllMocks());

for (const { digest, committed, ...options } of PINNED)
  (options.seed === 16 ? test : long(test))(
    `seed ${options.seed} gives the expected digest on every machine`,
    async () => {
      const result = await simulate(options);
      expect({ digest: result.digest, committed: result.committed }).toEqual({ digest, committed });
    },
  );
