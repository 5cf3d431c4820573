import type { EventOf, RaftEvent } from "../../lib/index.js";
import type { SimulatedCluster } from "../../lib/testing/simulated-cluster.js";
import { simulate, type SimulationOptions } from "../system/simulation/simulate.js";
import type { Stores } from "../system/simulation/stores/stores.js";
import { long } from "../support/long.js";
import { KeptSeeds } from "../support/kept-seeds.js";

const STORES = { workload: "store", hasRollouts: false, lacksInitial: false, hasWrongReducer: false } as const;
const RESTARTS = { faults: ["stop", "crash", "loss"], faultGapMs: [0, 2000], operations: ["snapshot"] } as const;
const seeds = new KeptSeeds();

/** Simulates three nodes by default, and collects their events and the notes of the transcript. */
async function observed(options: SimulationOptions) {
  const [events, notes] = [[] as RaftEvent[], [] as string[]];
  let cluster!: SimulatedCluster;
  const tamper = (made: SimulatedCluster): void => {
    const [observeEvent, note] = [made.invariants.observeEvent.bind(made.invariants), made.note.bind(made)];
    made.invariants.observeEvent = (id, event) => void (events.push(event), observeEvent(id, event));
    made.note = (text) => void (notes.push(text), note(text));
    cluster = made;
  };
  const { counts } = await simulate({ nodes: 3, turns: 500, ...options, tamper });
  return { counts, events, notes, cluster };
}

const lastVerdicts = (events: readonly RaftEvent[]) => [
  ...new Map(
    events.flatMap((event) => (event.type === "ComparisonChanged" ? [[event.nodeId, event.comparison]] : [])),
  ).values(),
];

afterEach(() => jest.restoreAllMocks());

describe("simulated members", () => {
  long(
    it.each([
      ["a journal", { workload: "journal", threadShare: 0, databaseShare: 0 }],
      ["keys in databases, with threads", { workload: "key-value", threadShare: 1, databaseShare: 1 }],
      ["a store, with threads", { ...STORES, threadShare: 1 }],
    ] as const),
  )("find their states equal in the end: %s", async (_, plan) => {
    const { events } = await observed({ seed: 1, turns: 300, plan: { ...plan, ...RESTARTS } });
    expect(lastVerdicts(events).map(({ verdict }) => verdict)).toEqual(["equal", "equal", "equal"]);
  });

  it("fail the run if their checks get lost", async () => {
    const tamper = ({ network }: SimulatedCluster): void =>
      void network.intercept((_from, _to, message) =>
        message.type === "forwardRequest" && message.operation === "admin" && message.id === 1 ? "drop" : "deliver",
      );
    const plan = { workload: "journal", faults: [], operations: [] } as const;
    await expect(simulate({ seed: 1, nodes: 3, turns: 50, plan, tamper })).rejects.toThrow("reach the right verdict");
  });

  long(it)(
    "outvote the one whose reducer is wrong in a rare case, and name the path, without a process warning",
    async () => {
      const emitWarning = jest.spyOn(process, "emitWarning");
      const { events, cluster, counts } = await observed({
        seed: 2,
        plan: { ...STORES, ...RESTARTS, operations: [], hasWrongReducer: true },
      });
      expect(counts.checked["call of a member that knows its state to be wrong"]).toBeGreaterThan(0);
      const verdict = {
        verdict: "differ",
        outvoted: [(cluster.stores as Stores).wrongReducer?.id],
        difference: { path: "state.removals.bob" },
      };
      expect(lastVerdicts(events)).toMatchObject([verdict, verdict, verdict]);
      expect(emitWarning).not.toHaveBeenCalled();
    },
  );

  long(it)("refuse an edited reducer, and serve again with the old one", async () => {
    const plan = { ...STORES, ...RESTARTS, operations: [], hasWrongReducer: true };
    const { events, counts } = await observed({ seed: 7, plan });
    expect(counts.checked["refusal of a changed replay"]).toBeGreaterThan(0);
    expect(lastVerdicts(events).map(({ verdict }) => verdict)).toEqual(["equal", "equal", "equal"]);
  });

  long(it)("migrate at one index while they crash, are upgraded and go back", async () => {
    const plan = { ...STORES, ...RESTARTS, hasRollouts: true };
    let migrations: EventOf<"StateMigrated">[] = [];
    // Few seeds have a roll-back before a migration.
    for (const seed of seeds.upTo(40)) {
      const { events, notes } = await observed({ seed, nodes: 4, turns: 1000, plan });
      const rolledBackAt = notes.findIndex((note) => note.includes("is rolled back"));
      if (rolledBackAt >= 0 && notes.slice(rolledBackAt).some((note) => note.includes("is migration")))
        migrations = events.filter((event) => event.type === "StateMigrated");
      if (migrations.length === 0) continue;
      seeds.keep(seed);
      break;
    }
    expect(new Set(migrations.map(({ nodeId }) => nodeId)).size).toBe(4);
    expect(new Set(migrations.map(({ version, index }) => `${version} ${index}`)).size).toBe(
      new Set(migrations.map(({ version }) => version)).size,
    );
  });

  long(it)("log their state, and then migrate, if the log begins without `initial`", async () => {
    const plan = { ...STORES, ...RESTARTS, hasRollouts: true, lacksInitial: true, maxPayloadBytes: null };
    const { checked } = (await observed({ seed: 1, turns: 1500, plan })).counts;
    expect(checked["initial after actions"]).toBe(1);
    expect(checked["migration"]).toBeGreaterThan(0);
  });
});
