import {
  ConfigError,
  DivergedError,
  msgpackCodec,
  onDisk,
  OutdatedError,
  replicatedMachine,
  type StateMachine,
  withSessions,
} from "../../lib/index.js";
import { openTestNodes, openTestStores, simulate, SimulationError } from "../../lib/testing/index.js";
import type { TestClock } from "../../lib/testing/test-clock.js";
import { DatabaseMachine, SimulatedDatabase } from "../system/simulation/database.js";
import { defined } from "../support/defined.js";
import { long } from "../support/long.js";

interface Notes {
  readonly notes: readonly { readonly text: string; readonly at?: unknown }[];
}

const initial: Notes = { notes: [] };
const STRICT = { compare: { strict: true } };

/** Adds a note. Only the note "stamped" gets the value of `stamp`. */
const stamping =
  (stamp: () => unknown) =>
  ({ notes }: Notes, text: string): Notes => ({
    notes: [...notes, text === "stamped" ? { text, at: stamp() } : { text }],
  });

const pure = stamping(() => 0);
const counting = (calls = 0) => stamping(() => (calls += 1));
const BLAME = /differ at state\.notes\.1\.at after the action "stamped" \(entry \d+\)\./;

let warnings: string[];
beforeEach(() => {
  warnings = [];
  jest.spyOn(process, "emitWarning").mockImplementation((warning) => void warnings.push(String(warning)));
});
afterEach(() => {
  jest.restoreAllMocks();
  jest.useRealTimers();
});

describe("a test cluster of stores", () => {
  it("warns once of an impure reducer, with the action in the middle of a batch, its index and the path", async () => {
    await using cluster = await openTestStores({ reducer: counting(), initial });
    const store = await cluster.leader();
    const [, stamped] = await Promise.all(["milk", "stamped", "tea", "stamped"].map((text) => store.dispatch(text)));
    await cluster.caughtUp();
    // On a slow machine, the members' own comparison has found the difference by now, too.
    const ofCheck = warnings.filter((warning) => !/^[abc]: the members' states differ/.test(warning));
    expect(ofCheck).toEqual([expect.stringMatching(BLAME)]);
    expect(ofCheck[0]).toContain(`(entry ${stamped?.index})`);
  });

  it("leaves `Date` and the emissions of `state` as they are without `strict`", async () => {
    const run = async (compare: boolean) => {
      await using cluster = await openTestStores({
        reducer: stamping(() => new Date().getFullYear()),
        initial,
        node: { compare },
      });
      const store = await cluster.leader();
      // A member applies fewer actions at a time after a slow one, so a busy machine would add emissions.
      const { steady } = cluster.clock as TestClock;
      const stoppedAt = steady.now();
      const stopped = jest.spyOn(steady, "now").mockReturnValue(stoppedAt);
      await store.dispatch("milk");
      const states: Notes[] = [];
      store.state.subscribe((state) => states.push(state));
      await Promise.all(["tea", "stamped", "rice"].map((text) => store.dispatch(text)));
      stopped.mockRestore();
      await cluster.caughtUp();
      return states;
    };
    expect(await run(true)).toEqual(await run(false));
    expect(warnings).toEqual([]);
  });

  it("leaves out most actions on a large state, and still finds a difference", async () => {
    let [pages, calls] = [0, 0];
    const text = "x".repeat(100_000);
    await using cluster = await openTestStores({
      reducer: (state: { sum: number }, by: number) => ({ sum: state.sum + (by === 0 ? (calls += 1) : by) }),
      initial: { sum: 0 },
      comparable: (state) => ((pages += 1), { data: { ...state, text } }),
    });
    const store = await cluster.leader();
    await Promise.all(Array.from({ length: 1_000 }, (_, n) => store.dispatch(n === 500 ? 0 : 1)));
    await cluster.caughtUp();
    expect(pages).toBeLessThan(300);
    expect(warnings[0]).toMatch(/at state\.sum after the action 1 .*or an earlier one that was not compared/);
  });

  it("compares a replay with what the member had before", async () => {
    await using cluster = await openTestStores({ reducer: counting(), initial, ids: ["a"] });
    for (const text of ["milk", "stamped", "tea"]) await cluster.member("a").dispatch(text);
    await cluster.restart("a");
    expect(warnings[0]).toMatch(BLAME);
    expect(warnings[0]).toContain("a before and after its restart");
  });

  it("compares nothing with `compare: false`", async () => {
    await using cluster = await openTestStores({ reducer: counting(), initial, node: { compare: false } });
    await cluster.member("a").dispatch("stamped");
    await cluster.advance(5_000);
    expect(warnings).toEqual([]);
  });
});

describe("a strict test cluster of stores", () => {
  it.each<[string, () => unknown]>([
    ["Date.now()", () => Date.now()],
    ["new Date()", () => new Date()],
    ["Date()", () => Date()],
    ["the year", () => new Date().getUTCFullYear()],
    ["the day", () => new Date().getUTCDate()],
    ["the hour", () => new Date().getUTCHours()],
    ["the milliseconds", () => Date.now() % 1000],
    ["a deadline in the past", () => Date.now() > 1e12 - 1],
  ])("fails as it closes after a single action that reads %s, even if the clock stands still", async (_, stamp) => {
    jest.useFakeTimers({ now: 1e12 });
    const { Date: before } = globalThis;
    const cluster = await openTestStores({ reducer: stamping(stamp), initial, node: STRICT });
    const { members } = cluster;
    await (await cluster.leader()).dispatch("stamped");
    await expect(cluster.close()).rejects.toThrow(/differ at state\.notes\.0\.at after the action "stamped"/);
    expect(members.map(({ metrics }) => metrics.value.runningState)).toEqual(["stopped", "stopped", "stopped"]);
    expect(Date).toBe(before);
  });

  it("rejects every later call with a DivergedError, and still shows its members", async () => {
    const cluster = await openTestStores({ reducer: stamping(() => Date.now()), initial, node: STRICT });
    for (const text of ["milk", "stamped"]) await cluster.member("a").dispatch(text);
    await expect(cluster.caughtUp()).rejects.toThrow(BLAME);
    expect(cluster.member("a").state.value.notes).toHaveLength(2);
    for (const call of [
      cluster.leader(),
      cluster.advance(1),
      cluster.connect(),
      cluster.stop("a"),
      cluster.restart("a"),
    ])
      await expect(call).rejects.toThrow(DivergedError);
    await expect(cluster.close()).rejects.toThrow(DivergedError);
  });

  it("passes a pure reducer that makes dates, also with a member that is cut off or restarted", async () => {
    const reducer = stamping(() => [new Date(5), new Date(Date.UTC(2030, 1)) instanceof Date]);
    await using cluster = await openTestStores({ reducer, initial, node: STRICT });
    await cluster.member("a").dispatch("stamped");
    await cluster.restart("b");
    cluster.partition("c");
    await (await cluster.leader()).dispatch("milk");
    expect(cluster.member("a").state.value.notes[0]?.at).toEqual([new Date(5), true]);
    await expect(cluster.close()).resolves.toBeUndefined();
    expect(warnings).toEqual([]);
  });

  it("passes a difference at a path in `ignore`", async () => {
    const node = { compare: { strict: true, ignore: ["state.notes.*.at"] } };
    await using cluster = await openTestStores({ reducer: stamping(() => Date.now()), initial, node });
    await cluster.member("a").dispatch("stamped");
    await cluster.advance(5_000);
    expect(new Set(cluster.members.map(({ state }) => state.value.notes[0]?.at)).size).toBe(3);
    expect(warnings).toEqual([]);
  });

  it("says so if it can't compare the state", async () => {
    const stateCodec = { encode: () => new Uint8Array(), decode: () => new Set<string>() };
    const reducer = (words: Set<string>, word: string) => new Set(words).add(word);
    await using cluster = await openTestStores({ reducer, initial: new Set<string>(), stateCodec, node: STRICT });
    await cluster.member("a").dispatch("milk");
    await cluster.advance(5_000); // each member also warns, at its own first comparison
    expect(warnings.toSorted()).toEqual([
      ...["a", "b", "c"].map((id): unknown => expect.stringContaining(`${id}: this member's state is not compared`)),
      expect.stringMatching(/can't be compared.*`comparable`/),
    ]);
  });
});

describe("a restart with changes", () => {
  interface Tagged extends Notes {
    readonly tags: readonly unknown[];
  }
  const upgradeBy = (up: (old: Notes) => Tagged) => ({
    version: 1,
    versionOf: (text: string) => (text.startsWith("#") ? 1 : 0),
    initial: { notes: [], tags: [] } as Tagged,
    reducer: (state: Tagged, text: string) =>
      text.startsWith("#") ? { ...state, tags: [...state.tags, text] } : { ...state, ...pure(state, text) },
    migrations: { 1: { before: pure, up } },
  });
  const upgrade = upgradeBy((old) => ({ ...old, tags: [] }));

  it("tests a migration, and later restarts keep the changes", async () => {
    await using cluster = await openTestStores({ reducer: pure, initial, node: STRICT });
    await cluster.member("a").dispatch("milk");
    for (const id of ["a", "b", "c"]) await cluster.restart(id, upgrade);
    await cluster.advance(3_000);
    await (await cluster.restart("b")).dispatch("#urgent");
    await cluster.caughtUp();
    const state = { notes: [{ text: "milk" }], tags: ["#urgent"] };
    expect(cluster.members.map((store) => store.state.value)).toEqual([state, state, state]);
    expect(warnings).toEqual([]);
  });

  it("shifts `Date` in a migration, too", async () => {
    await using cluster = await openTestStores({ reducer: pure, initial, node: STRICT });
    await cluster.member("a").dispatch("milk");
    for (const id of ["a", "b", "c"])
      await cluster.restart(
        id,
        upgradeBy((old) => ({ ...old, tags: [new Date().getFullYear()] })),
      );
    await cluster.advance(3_000);
    expect(warnings).toEqual([expect.stringContaining("its results differ at state.tags.0")]);
  });

  it("can go back; a member that is then too old doesn't keep the clock from skipping", async () => {
    const node = { ...STRICT, heartbeatIntervalMs: 1e6, electionTimeoutMinMs: 5e6, electionTimeoutMaxMs: 1e7 };
    await using cluster = await openTestStores({ ...upgrade, node });
    await cluster.member("a").dispatch("#urgent");
    await cluster.caughtUp();
    const old = await cluster.restart("c", {
      reducer: pure,
      initial,
      version: undefined,
      versionOf: undefined,
      migrations: undefined,
    });
    await cluster.advance(3_600_000);
    expect(old.metrics.value.isOutdated).toBe(true);
  });

  it("fails with an edited reducer that rewrites history", async () => {
    const cluster = await openTestStores({ reducer: pure, initial, node: STRICT });
    for (const text of ["milk", "stamped"]) await cluster.member("a").dispatch(text);
    await expect(cluster.restart("a", { reducer: stamping(() => 1) })).rejects.toThrow(BLAME);
    await expect(cluster.close()).rejects.toThrow(DivergedError);
  });

  it("refuses wrong changes, and keeps none of them", async () => {
    await using cluster = await openTestStores({ reducer: pure, initial });
    for (const changes of [{ reducr: pure }, { node: {} }, { migrations: { 1: {} } }, "new"])
      await expect(cluster.restart("a", changes as never)).rejects.toThrow(ConfigError);
    await expect((await cluster.restart("a")).dispatch("milk")).resolves.toBeDefined();
  });
});

/** A machine of its own kind, with one page for each note. */
function notebook(reducer: (state: Notes, text: string) => Notes): StateMachine<string, number> {
  const codec = msgpackCodec<Notes>();
  let state = initial;
  return {
    apply: (batch) => batch.map(({ command }) => (state = reducer(state, command)).notes.length),
    comparable: (from = 0) => ({
      data: { notes: { [from as number]: state.notes[from as number] } },
      next: (from as number) + 1 < state.notes.length ? (from as number) + 1 : undefined,
    }),
    snapshot: (bytes = codec.encode(state)) =>
      (async function* () {
        yield bytes;
      })(),
    async restore(chunks) {
      const parts: Uint8Array[] = [];
      for await (const chunk of chunks) parts.push(chunk);
      state = codec.decode(Buffer.concat(parts));
    },
    reset: () => void (state = initial),
  };
}

describe("a test cluster of nodes", () => {
  const TEXTS = ["milk", "stamped", "tea"];

  it.each(["at once", "later"])(
    "names the command in a batch, and the path on a later page, if `apply` answers %s",
    async (when) => {
      const reducer = counting();
      const stateMachine = (): StateMachine<string, number> => {
        const machine = notebook(reducer);
        return when === "at once" ? machine : { ...machine, apply: async (batch) => machine.apply(batch) };
      };
      await using cluster = await openTestNodes({ stateMachine });
      const applied = await (await cluster.leader()).proposeBatch(TEXTS);
      await cluster.caughtUp();
      expect(applied.map(({ value }) => value)).toEqual([1, 2, 3]);
      expect(warnings).toEqual([expect.stringMatching(BLAME)]);
    },
  );

  it("fails with `strict` if a `replicatedMachine` reads the date", async () => {
    const stateMachine = () =>
      replicatedMachine(
        stamping(() => new Date().getFullYear()),
        initial,
      );
    const cluster = await openTestNodes({ stateMachine, node: STRICT });
    await (await cluster.leader()).proposeBatch(TEXTS);
    await expect(cluster.close()).rejects.toThrow(BLAME);
  });

  it("warns of a `replicatedMachine` without `strict`, and leaves its batches whole", async () => {
    const reducer = counting();
    const machines = new Map(["a", "b", "c"].map((id) => [id, replicatedMachine(reducer, initial)]));
    await using cluster = await openTestNodes({ stateMachine: (id) => defined(machines.get(id)) });
    const lengths: number[] = [];
    machines.get("a")?.current.subscribe(({ state }) => lengths.push(state.notes.length));
    await cluster.member("a").proposeBatch(TEXTS);
    await cluster.caughtUp();
    expect(lengths).toEqual([0, 3]);
    expect(warnings).toEqual([expect.stringMatching(/state\.notes\.1\.at after the action "tea".*or an earlier one/)]);
  });

  it("applies no command twice if a later one in its batch needs a newer version", async () => {
    const seen: string[] = [];
    const stateMachine = (id: string): StateMachine<string, number> => {
      const machine = notebook(pure);
      const apply: typeof machine.apply = (batch) => {
        const newer = batch.find(({ command }) => command === "tea");
        if (newer !== undefined) throw new OutdatedError(0, 1, newer.index);
        seen.push(...batch.map(({ command }) => command));
        return machine.apply(batch);
      };
      return id === "c" ? { ...machine, apply } : machine;
    };
    await using cluster = await openTestNodes({ stateMachine, node: STRICT });
    await cluster.member("a").proposeBatch(TEXTS);
    await cluster.advance(1_000);
    expect(cluster.member("c").metrics.value.isOutdated).toBe(true);
    expect(seen).toEqual(["milk", "stamped"]);
  });

  it("raises no alarm while a restart rebuilds the sessions of a database, which is ahead", async () => {
    const databases = new Map(["a", "b", "c"].map((id) => [id, new SimulatedDatabase<string>()]));
    const stateMachine = (id: string) =>
      withSessions(onDisk(new DatabaseMachine(defined(databases.get(id)), notebook(pure))), {
        resultCodec: msgpackCodec<number>(),
      });
    await using cluster = await openTestNodes({ stateMachine, node: STRICT });
    for (const command of TEXTS) await cluster.member("a").propose({ type: "plain", command });
    await cluster.advance(3_000); // the restart would lose a check that is under way, and the leader would wait for it
    await cluster.restart("b");
    await cluster.advance(3_000);
    expect(cluster.member("b").metrics.value.comparison?.verdict).toBe("equal");
  });
});

describe("a simulation", () => {
  const optionsOf = (reducer: typeof pure) => {
    const machine = { create: () => replicatedMachine(reducer, initial), nextCommand: () => "stamped" };
    return { seed: 1, nodes: 3, turns: 200, machine };
  };
  const yearly = stamping(() => new Date().getFullYear());
  const FIRST_NOTE = /differ at state\.notes\.0\.at after the action "stamped" \(entry \d+\)/;

  long(it)("warns once of an impure reducer, and passes", async () => {
    await simulate(optionsOf(counting()));
    expect(warnings).toEqual([expect.stringMatching(FIRST_NOTE)]);
  });

  it("fails with `strict` if the reducer reads the date, and says how to replay that", async () => {
    const error = await simulate({ ...optionsOf(yearly), compare: { strict: true } }).catch(
      (thrown: unknown) => thrown,
    );
    expect(error).toBeInstanceOf(SimulationError);
    const { message, cause } = error as SimulationError;
    expect(message).toMatch(FIRST_NOTE);
    expect(message).toContain('compare: {"strict":true}');
    expect(cause).toBeInstanceOf(DivergedError);
  });

  long(
    it.each([
      ["a pure reducer with `strict`", pure, { strict: true }],
      ["a path in `ignore`", yearly, { strict: true, ignore: ["state.notes.*.at"] }],
      ["the year without `strict`", yearly, undefined],
      ["an impure reducer with `compare: false`", counting(), false],
    ]),
  )("says nothing of %s", async (_, reducer, compare) => {
    await simulate({ ...optionsOf(reducer), ...(compare !== undefined && { compare }) });
    expect(warnings).toEqual([]);
  });

  long(it)("does not pass with `strict` if nothing can be compared", async () => {
    const create = () => ({ ...notebook(pure), comparable: () => ({ data: new Map() }) });
    const machine = { create, nextCommand: () => "milk" };
    await expect(simulate({ ...optionsOf(pure), machine, compare: { strict: true } })).rejects.toThrow(
      /not compared.*Map/,
    );
  });

  it("refuses a wrong `compare`, and one for a machine without `comparable`", async () => {
    const { comparable: _, ...bare } = notebook(pure);
    const machine = { create: () => bare, nextCommand: () => "milk" };
    await expect(simulate({ seed: 1, machine, compare: { strict: true } })).rejects.toThrow("comparable()");
    await expect(simulate({ ...optionsOf(pure), compare: { ignore: ["notes"] } })).rejects.toThrow(ConfigError);
  });
});
