import { MemoryDisk, MemoryNetwork, MemoryStorage, openReplicated, replicatedMachine } from "../../../lib/index.js";
import { long } from "../../support/long.js";
import { ManualClock } from "../../support/manual-clock.js";
import { catchWarnings } from "../../support/warnings.js";

/** Tells of each read of a field. A state may have no getter. */
const counting = <T extends object>(fields: T, onRead: () => void): T =>
  new Proxy(fields, {
    get(target, key) {
      if (Object.hasOwn(target, key)) onRead();
      return Reflect.get(target, key) as unknown;
    },
  });

long(it)("S103 a state of more than a million values gets a snapshot, and actions go on meanwhile", async () => {
  type Rows = readonly (readonly number[])[];
  const disk = new MemoryDisk();
  // With real time, a slow machine would repeat the large dispatch after a second, which adds an entry to the log.
  const clock = new ManualClock();
  const open = () =>
    openReplicated({
      node: {
        id: "a",
        peers: { a: "" },
        storage: new MemoryStorage(disk),
        transport: new MemoryNetwork().transport(),
        clock,
      },
      reducer: (rows: Rows, length: number): Rows => [...rows, new Array<number>(length).fill(0.5)],
      initial: [],
    });
  const lengths = (rows: Rows): number[] => rows.map(({ length }) => length);
  const store = await open();
  const { index } = await store.dispatch(1_100_000);
  const snapshot = store.node.takeSnapshot();
  await store.dispatch(2);
  const savedMeanwhile = store.node.metrics.value.snapshot.index;
  const { last } = await snapshot;
  await store.stop();
  expect([savedMeanwhile, last.index]).toEqual([0, index]);

  const restarted = await open();
  await restarted.dispatch(3);
  await restarted.stop();
  expect(restarted.node.metrics.value.snapshot.index).toBe(index);
  expect(lengths(restarted.state.value)).toEqual([1_100_000, 2, 3]);
});

it("S103 each slice of a snapshot reads only a small part of the state", async () => {
  let reads = 0;
  const state = Array.from({ length: 10_000 }, () => counting({ text: "x".repeat(100) }, () => (reads += 1)));
  const machine = replicatedMachine(() => state, state);
  const counts: number[] = [];
  reads = 0;
  for await (const _slice of machine.snapshot()) {
    counts.push(reads);
    reads = 0;
  }
  expect(counts.reduce((sum, count) => sum + count)).toBe(10_000);
  expect(Math.max(...counts)).toBeLessThan(400);
});

it("a part that the state contains many times is not checked each time", async () => {
  let reads = 0;
  const leaf = counting({ value: 1 }, () => (reads += 1));
  const machine = replicatedMachine<unknown, null>((state) => [state, state], leaf);
  await machine.apply(Array.from({ length: 16 }, (_, i) => ({ index: i + 1, term: 1, command: null })));
  expect(reads).toBe(17);
});

describe("a reducer that breaks the rules", () => {
  interface State {
    users: { tags: unknown[] }[];
  }
  type Step = (state: State) => unknown;
  const newMachine = () => replicatedMachine((state: State, step: Step) => step(state) as State, { users: [] });
  const batchOf = (...steps: Step[]) => steps.map((command, i) => ({ index: i + 1, term: 1, command }));
  const cycle: unknown[] = [];
  cycle.push(cycle);

  it.each<[string, Step, string]>([
    ["changes the state", (state) => (state.users = []), "read only"],
    ["changes a nested array", (state) => state.users[0]?.tags.push(1), "not extensible"],
    ["adds a Map", (state) => ({ ...state, extra: new Map() }), "state.extra is an instance of Map"],
    [
      "hides a Set in a frozen array",
      () => ({ users: Object.freeze([new Set()]) }),
      "state.users.0 is an instance of Set",
    ],
    ["adds a Buffer", () => [Buffer.of(1)], "state.0 is an instance of Buffer"],
    ["adds a function", () => ({ constructor: Object }), "state.constructor is a function"],
    ["adds an object without a prototype", () => Object.create(null) as unknown, "without a prototype"],
    ["uses `__proto__` as a key", (state) => ({ ...state, ["__proto__"]: 1 }), "has the key __proto__"],
    ["leaves a hole in an array", () => new Array<number>(1), "state.0 is a hole"],
    ["builds a cycle", () => cycle, "contains itself"],
  ])("S104 is refused if it %s, with or without a restored snapshot", async (_what, step, message) => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const [original, restored] = [newMachine(), newMachine()];
    await original.apply(batchOf(() => Object.freeze({ users: [{ tags: ["a"] }] })));
    await restored.restore(original.snapshot());
    for (const machine of [original, restored]) {
      expect(await machine.apply(batchOf(step))).toEqual([
        { ok: false, message: expect.stringContaining(message) as unknown },
      ]);
      expect(machine.current.value.state).toEqual({ users: [{ tags: ["a"] }] });
    }
  });

  it("S104 is refused before it nests the state too deeply for a snapshot", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const [original, restored] = [newMachine(), newMachine()];
    const results = await original.apply(batchOf(...new Array<Step>(70).fill((state) => [state])));
    expect(results.filter(({ ok }) => ok)).toHaveLength(62); // the initial state has two levels
    await restored.restore(original.snapshot());
    expect(restored.current.value).toEqual({ ...original.current.value, isRestored: true });
  });

  it("S104 can't begin with a state that is not plain data", () => {
    expect(() => replicatedMachine((state) => state, new Map())).toThrow("state is an instance of Map");
  });
});
