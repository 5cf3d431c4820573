/** What a reducer may do from format 8 on, and that entries before it apply as they did. */
import * as fc from "fast-check";
import {
  AccessError,
  ActionRefusedError,
  createRaftNode,
  DivergedError,
  RaftError,
  type ReducerContext,
  Table,
  type Transition,
} from "rxraft";
import { openTestStores } from "rxraft/testing";
import { noChunks } from "../../../lib/base/chunks.js";
import { decodeFrozen, encodeState } from "../../../lib/base/codec/index.js";
import { tableBuilder } from "../../../lib/store/table/table.js";
import { bugWith } from "../../support/bugs.js";
import { earlierDisks } from "../../support/earlier-members.js";
import { seeded } from "../../support/fuzz.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";
import { catchWarnings } from "../../support/warnings.js";

const STRICT = { compare: { strict: true } };
/** Without "use strict". */
const sloppy = (source: string) => (0, eval)(`(${source})`) as (state: unknown, action: unknown) => unknown;

afterEach(() => jest.restoreAllMocks());

describe("a Date of the state", () => {
  const SETTERS = Object.getOwnPropertyNames(Date.prototype).filter((name) => name.startsWith("set"));
  const set = (date: unknown, name = "setTime") => (date as Record<string, (value: number) => number>)[name]?.(7);

  it("has setters that throw on members, in rows, on clients and after a snapshot, while its copy's work", async () => {
    const initial = { first: new Date(1), frozen: Object.freeze(new Date(1)), rows: new Table<Date>() };
    const reducer = (state: typeof initial, date: Date) => ({ ...state, rows: state.rows.with(1, date) });
    await using cluster = await openTestStores({ initial, reducer });
    const own = new Date(1);
    await cluster.member("b").dispatch(own);
    await cluster.member("b").node.takeSnapshot();
    await cluster.restart("b");
    const client = await cluster.connect({ grant: { user: "ann", view: ({ first }) => first } });
    const states = await Promise.all(cluster.members.map((member) => member.read()));
    for (const date of [
      client.state.value,
      ...states.flatMap(({ first, frozen, rows }) => [first, frozen, rows.get(1)]),
    ]) {
      for (const name of SETTERS) expect(() => set(date, name)).toThrow(TypeError);
      expect(date).toStrictEqual(new Date(1));
      expect(set(new Date(date as Date))).toBe(7);
    }
    expect(set(own)).toBe(7);
  });

  it("is not one that a query only returns", async () => {
    const seenAt = new Date(1);
    await using cluster = await openTestStores({
      ids: ["a"],
      initial: 0,
      reducer: (n) => n,
      queries: { seen: () => ({ seenAt }) },
    });
    await cluster.member("a").query("seen");
    expect(set(seenAt)).toBe(7);
  });
});

describe("a cluster of format 7", () => {
  interface State {
    readonly date: Date;
    readonly rows: Table<object>;
    readonly notes: readonly unknown[];
  }
  type Action = readonly [type: string, value?: unknown];
  function reducer(state: State, [type, value]: Action, { at, now }: ReducerContext<Action>): State {
    if (type === "move") state.date.setTime(state.date.getTime() + 1);
    if (type === "symbol") return { ...state, rows: state.rows.with(state.rows.size, { [Symbol.for("a")]: 1 }) };
    if (type === "plan") at(String(value), now, ["ring"]);
    if (type === "ring") (1).toLocaleString("en_US");
    return type === "bytes" ? { ...state, notes: [...state.notes, Buffer.isBuffer(value)] } : { ...state };
  }
  const program = () =>
    ({ reducer, context: true, initial: { date: new Date(0), rows: new Table(), notes: [] } }) as unknown as Program;

  async function earlierCluster(): Promise<RolloutCluster> {
    const cluster = new RolloutCluster();
    for (const [id, disk] of earlierDisks(cluster.ids, 7, [])) cluster.disks.set(id, disk);
    return cluster;
  }

  it("keeps its rules until the upgrade, and replays its entries by them afterwards", async () => {
    const cluster = await earlierCluster();
    for (const id of cluster.ids) await cluster.start(id, program());
    await cluster.dispatch(["move"], ["symbol"], ["bytes", Buffer.of(1)], ["plan", "dropped"]);
    await cluster.settle();
    expect(() => (cluster.states[0] as State).date.setTime(5)).toThrow(TypeError);

    await cluster.run(cluster.store("a").node.upgrade());
    await cluster.settle();
    await expect(cluster.dispatch(["move"])).rejects.toMatchObject(bugWith("setTime() can't change a Date"));
    await expect(cluster.dispatch(["symbol"])).rejects.toMatchObject(bugWith("row has a symbol as a key"));
    await cluster.dispatch(["bytes", Buffer.of(1)], ["plan", "parked"]);
    await cluster.settle();
    await cluster.run(cluster.store("b").node.takeSnapshot());
    for (const id of cluster.ids) await cluster.rollOut(program(), [id]);
    await expect(cluster.run(cluster.store("b").dispatch(["move"]))).rejects.toThrow(ActionRefusedError);
    await cluster.settle();
    for (const { state, metrics } of cluster.running) {
      expect(state.value).toMatchObject({ date: new Date(1), rows: { size: 1 }, notes: [false, true] });
      expect(metrics.value.application?.timers).toBe(1);
    }
  });

  it("parks a timer whose bug its own rule knows", async () => {
    const cluster = await earlierCluster();
    const planning = (state: number, action: string, { at, now }: ReducerContext<string>) => {
      if (action === "ring") throw new TypeError("a bug");
      at("bell", now, "ring");
      return state + 1;
    };
    for (const id of cluster.ids)
      await cluster.start(id, { reducer: planning, context: true, initial: 0 } as unknown as Program);
    await cluster.dispatch("plan");
    await cluster.settle();
    for (const { metrics } of cluster.running)
      expect(metrics.value).toMatchObject({ versions: { agreed: { format: 7 } }, application: { timers: 1 } });
    expect(cluster.warnings).toContainEqual(expect.stringContaining("a bug"));
  });

  it("gives all members the same objects at the upgrade, whether or not they have restored a snapshot", async () => {
    const NEVER = Object.freeze(new Date(0));
    type Lists = Readonly<Record<"open" | "done", readonly unknown[]>> & { rows: Table<unknown[]>; same?: unknown };
    const steps: Record<string, (state: Lists) => Lists> = {
      add(state) {
        const items = [/b/.exec("abc"), { [Symbol.for("a")]: 1 }, NEVER, {}];
        const rows = state.rows.with(1, [...items, items[3]]);
        return { open: items, done: [items[3]], rows, same: rows };
      },
      ask: (state) => ({ ...state, done: [...state.done, state.open[2] === NEVER] }),
      move({ open, done, rows, same }) {
        const row = rows.get(1) ?? [];
        const identities = [open[3] === done[0], row[3] === row[4], row[3] === open[3], rows === same];
        return { open: [], done: [done[1], identities, ...open, ...row], rows };
      },
    };
    const lists = {
      reducer: (state: Lists, step: string) => steps[step]?.(state),
      initial: { open: [], done: [], rows: new Table() },
    };
    const cluster = await earlierCluster();
    for (const id of cluster.ids) await cluster.start(id, lists);
    await cluster.dispatch("add", "ask");
    await cluster.settle();
    await cluster.run(cluster.store("b").node.takeSnapshot());
    await cluster.rollOut(lists, ["b"]);
    await cluster.run(cluster.store("a").node.upgrade());
    await cluster.settle();
    await cluster.dispatch("move");
    await cluster.settle();
    const items = [["b"], {}, NEVER, {}];
    for (const state of cluster.states as Lists[])
      expect(state.done).toStrictEqual([true, [false, false, false, false], ...items, ...items, {}]);
    expect(cluster.warnings).toEqual([]);
  });

  it("emits the state that the upgrade brings as a snapshot, so that the transitions have no gap", async () => {
    const cluster = await earlierCluster();
    for (const id of cluster.ids) await cluster.start(id, program());
    const emitted = cluster.running.map(({ transitions }) => {
      const values: Transition[] = [];
      transitions.subscribe((value) => values.push(value));
      return values;
    });
    await cluster.dispatch(["symbol"]);
    await cluster.run(cluster.store("a").node.upgrade());
    await cluster.settle();
    await cluster.dispatch(["copy"], ["copy"]);
    await cluster.settle();
    for (const values of emitted) {
      expect(values.map(({ origin }) => origin)).toEqual(["dispatch", "snapshot", "dispatch", "dispatch"]);
      for (const [at, { before }] of values.slice(1).entries()) expect(before).toBe(values[at]?.after);
      const rows = values.map(({ after }) => (after as State).rows.get(0));
      expect(rows).toEqual([{ [Symbol.for("a")]: 1 }, {}, {}, {}]);
    }
  });

  it("gives a query its bytes as it gives them to an action", async () => {
    const cluster = await earlierCluster();
    const queries = { isBuffer: (_: unknown, bytes: unknown) => Buffer.isBuffer(bytes) };
    for (const id of cluster.ids) await cluster.start(id, { ...program(), queries } as Program);
    const store = await cluster.leader();
    const ask = () => cluster.run((store.query as (...args: unknown[]) => Promise<unknown>)("isBuffer", Buffer.of(1)));
    expect([await ask(), await cluster.run(store.node.upgrade()).then(ask)]).toEqual([false, true]);
  });

  it.each([
    [7, false],
    [8, true],
  ])("logs the Buffer of a plain node that doesn't know its format %i yet by that format", async (format, isKept) => {
    const cluster = new RolloutCluster();
    if (format === 7) for (const [id, disk] of earlierDisks(cluster.ids, 7, [])) cluster.disks.set(id, disk);
    const stateMachine = () => ({
      apply: (batch: readonly { command: unknown }[]) => batch.map(({ command }) => Buffer.isBuffer(command)),
      snapshot: () => noChunks(),
      restore: () => Promise.resolve(),
      reset: () => undefined,
    });
    const nodes = cluster.ids.map((id) =>
      createRaftNode({ ...cluster.wiringOf(id, cluster.clock), stateMachine: stateMachine() }),
    );
    await Promise.all(nodes.map((node) => node.start()));
    expect(nodes[0]?.metrics.value.versions.agreed.format).toBe(0);
    expect(await cluster.run(Promise.resolve(nodes[0]?.propose(Buffer.of(1))))).toMatchObject({ value: isKept });
    for (const node of nodes) await cluster.run(node.stop());
  });
});

test("a getter is refused in a large object too", async () => {
  using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
  const initial = Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`k${at}`, at]));
  const reducer = (state: object) => Object.defineProperty({ ...state }, "k7", { get: () => 8 });
  await using cluster = await openTestStores({ ids: ["a"], initial, reducer });
  await expect(cluster.member("a").dispatch(null)).rejects.toMatchObject(bugWith("state has the getter k7"));
});

describe("a snapshot", () => {
  it("keeps each object shared, except between two rows", async () => {
    /** Each step adds an object made of earlier ones. A row never holds a table. */
    const steps = fc.array(
      fc.tuple(
        fc.constantFrom("list", "fields", "date", "bytes", "table"),
        fc.array(fc.nat(), { maxLength: 20, size: "max" }),
      ),
      { minLength: 1, maxLength: 30, size: "max" },
    );
    const property = fc.property(steps, fc.integer({ min: 1, max: 50 }), async (drawn, chunkBytes) => {
      const [ofRows, all]: [object[], object[]] = [[{}], [[]]];
      for (const [kind, picks] of drawn) {
        const from = (pool: object[]) =>
          picks.map((pick) => pool[pick % Math.min(pool.length, 5 + (pick % 9))] as object);
        const pool = picks.length % 2 === 0 ? ofRows : all;
        const makers = {
          list: () => from(pool),
          fields: () => ({ ...from(pool) }),
          date: () => new Date(picks.length),
          bytes: () => Buffer.from(picks),
          table: () =>
            new Table(
              from(ofRows).map((row, at) => [[at], at % 2 === 0 ? row : [row, row, ...picks.map(() => ({})), [row]]]),
            ),
        };
        const value = makers[kind]();
        all.push(value);
        if (pool === ofRows && kind !== "table") ofRows.push(value);
      }
      const state = all.filter((_, at) => at % 3 !== 1).reverse();
      const bytes = Buffer.concat([...encodeState(state, true)]);
      const chunks = async function* () {
        for (let at = 0; at < bytes.length; at += chunkBytes) yield bytes.subarray(at, at + chunkBytes);
      };
      expect(sharingOf(await decodeFrozen(chunks(), tableBuilder))).toEqual(sharingOf(state));
    });
    await fc.assert(property, seeded(100));
  });

  /** Spells out a state, with a number for each object that was seen before: outside the tables, or in the same row. */
  function sharingOf(state: unknown): unknown {
    const tables: Table<unknown>[] = [];
    const spelled = (value: unknown, seen: Map<unknown, number>): unknown => {
      if (seen.has(value)) return seen.get(value);
      seen.set(value, seen.size);
      if (value instanceof Table) return `table ${tables.push(value as Table<unknown>)}`;
      if (value instanceof Date || Buffer.isBuffer(value)) return JSON.stringify(value);
      return [Array.isArray(value), ...Object.values(value as object).map((child) => spelled(child, seen))];
    };
    const outer = new Map<unknown, number>();
    return [
      spelled(state, outer),
      tables.map((table) => [...table].map(([key, row]) => [key, spelled(row, new Map(outer))])),
    ];
  }

  it("keeps what `initial` shares, and a selected row", async () => {
    const item = { id: 1 };
    const initial = { items: [item], first: item, rows: new Table([[1, { id: 1 }]]), selected: null as unknown };
    await using cluster = await openTestStores({
      initial,
      reducer: (state) => ({ ...state, selected: state.rows.get(1) }),
    });
    await cluster.member("b").dispatch(null);
    await cluster.member("b").node.takeSnapshot();
    const restarted = [
      await cluster.restart("b"),
      await cluster.restart("c", { initial: { ...initial, first: { id: 1 } } }),
    ];
    for (const { items, first, rows, selected } of await Promise.all(restarted.map((member) => member.read())))
      expect([items[0] === first, rows.get(1) === selected]).toEqual([true, true]);
  });
});

describe("a reducer without 'use strict'", () => {
  const initial = () => ({ names: { a: "Ann" }, list: [{ done: false }], rows: new Table([[1, { done: false }]]) });

  it.each([
    "(state) => { state.names.b = 'Bob'; return state; }",
    "(state) => { delete state.names.a; return { ...state }; }",
    "(state) => { state.list.find(Boolean).done = true; return { ...state, list: [...state.list] }; }",
    "(state) => { const row = state.rows.get(1); row.done = true; return { ...state, rows: state.rows.with(1, row) }; }",
    "(state) => { for (const row of state.rows.range()) row.done = true; return state; }",
    "(state) => { for (const [, row] of state.rows) row.done = true; return state; }",
  ])("fails each call of %s, also of a client and on a repeat", async (source) => {
    using warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    await using cluster = await openTestStores({ initial: initial(), reducer: sloppy(source) });
    for (const store of [cluster.member("a"), await cluster.connect({ state: false })])
      for (const options of [{}, { key: "k" }]) {
        const call = store.dispatch(null, options);
        await expect(call).rejects.toThrow(ActionRefusedError);
        await expect(call).rejects.toThrow('ignores without "use strict"');
      }
    expect(warnings[0]).toContain("use strict");
  });

  it.each([
    "(state) => state",
    "(state) => { state.names.a = state.names.a || 'Anon'; delete state.names.none; return state; }",
    "(state) => { const names = { ...state.names }; names.a = 'Ann'; return { ...state, names }; }",
    "(state) => { if (!Object.isFrozen(state.names)) state.names.b = 'Bob'; return state; }",
    "(state) => { const copy = structuredClone(state.names); copy.b = 'Bob'; return state; }",
    "(state) => ({ ...state, rows: state.rows.with(2, { of: state.rows.get(1) }).without(2) })",
  ])("passes with %s, also in a strict test", async (source) => {
    await using cluster = await openTestStores({ initial: initial(), reducer: sloppy(source), node: STRICT });
    await expect(cluster.member("a").dispatch(null)).resolves.toHaveProperty("index");
  });

  it("is found after many actions of another type have changed nothing, which run again only a bounded number of times", async () => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const reducer = jest.fn(
      sloppy("(state, { type }) => { if (type === 'add') state.names.b = 'Bob'; return state; }"),
    );
    await using cluster = await openTestStores({ ids: ["a"], initial: initial(), reducer });
    await Promise.all(Array.from({ length: 500 }, () => cluster.member("a").dispatch({ type: "ping" })));
    expect(reducer).toHaveBeenCalledTimes(600);
    await expect(cluster.member("a").dispatch({ type: "add" })).rejects.toThrow(ActionRefusedError);
  });

  it.each([{}, STRICT])("changes bytes in place only once, with %j", async (node) => {
    const reducer = sloppy("(state) => { state.bytes[0] += 1; state.rows.get(1)[0] += 1; return state; }");
    const initial = { bytes: Uint8Array.of(0), rows: new Table([[1, Uint8Array.of(0)]]) };
    await using cluster = await openTestStores({ ids: ["a"], initial, reducer, node });
    await cluster.member("a").dispatch(null);
    const { bytes, rows } = cluster.member("a").state.value as typeof initial;
    expect([bytes[0], rows.get(1)?.[0]]).toEqual([1, 1]);
  });

  it("sets no timer twice, and draws the same random numbers, when it runs again", async () => {
    const drawn: number[] = [];
    const reducer = (state: object, action: string, { at, now, random }: ReducerContext<string>) => {
      drawn.push(random());
      if (action === "plan") at(String(drawn.length), now + 60_000, "ring");
      return state;
    };
    await using cluster = await openTestStores({ ids: ["a"], initial: {}, reducer, context: true });
    await cluster.member("a").dispatch("plan");
    await cluster.advance(1_000);
    expect([drawn, cluster.member("a").metrics.value.application?.timers]).toEqual([[drawn[0], drawn[0]], 1]);
  });
});

describe("a strict test", () => {
  const NONE = { name: "none" };
  const TAG = { name: "red" };
  async function play<S>(initial: S, reducer: (state: S, action: number) => S, ids = ["a", "b", "c"]): Promise<void> {
    await using cluster = await openTestStores({ ids, initial, reducer, node: STRICT });
    for (const action of [1, 2]) await cluster.member("a").dispatch(action);
  }

  it("fails a reducer that compares with a constant", async () => {
    const played = play({ filter: NONE, count: 0 }, (state) => ({ ...state, count: state.filter === NONE ? 1 : 2 }), [
      "a",
    ]);
    await expect(played).rejects.toThrow(DivergedError);
    await expect(played).rejects.toThrow("compare objects by an id");
  });

  it("fails a reducer that compares the parts of two rows", async () => {
    const reducer = (rows: Table<{ tag: object }>, id: number) =>
      id === 1
        ? rows.with(1, { tag: TAG }).with(2, { tag: TAG })
        : rows.get(1)?.tag === rows.get(2)?.tag
          ? rows.without(2)
          : rows;
    await expect(play(new Table<{ tag: object }>(), reducer)).rejects.toThrow("compare objects by an id");
  });

  it("fails a reducer that loses one of its writes", async () => {
    const reducer = sloppy("(state) => { state.names.b = 'Bob'; return { ...state, count: state.count + 1 }; }");
    await expect(play<unknown>({ names: {}, count: 0 }, reducer)).rejects.toThrow('without "use strict"');
  });

  it("passes a reducer that compares within its state, or only to save work", async () => {
    const reducer = (state: { items: object[]; selected: object }, id: number) =>
      id === 1 && state.selected === NONE
        ? { ...state, selected: state.items[0] as object }
        : id === 1
          ? { items: [...state.items], selected: state.items[0] as object }
          : { ...state, items: state.items.filter((item) => item !== state.selected) };
    await expect(play({ items: [{ id: 1 }, { id: 2 }], selected: NONE }, reducer)).resolves.toBeUndefined();
  });

  const { Temporal } = globalThis as unknown as { Temporal: { Now: Record<string, () => object> } };
  const formatter = new Intl.DateTimeFormat("en");
  it.each<[string, () => unknown]>([
    ...["instant", "plainDateISO", "plainDateTimeISO", "zonedDateTimeISO"].map((name): [string, () => unknown] => [
      `Temporal.Now.${name}`,
      () => JSON.stringify(Temporal.Now[name]?.()).slice(0, 11),
    ]),
    ["Temporal.Now.plainTimeISO", () => JSON.stringify(Temporal.Now["plainTimeISO"]?.()).slice(0, 3)],
    ["format", () => formatter.format()],
    ["formatToParts", () => new Intl.DateTimeFormat("en").formatToParts()],
  ])("fails a reducer that reads the time with %s, and leaves the real time alone", async (_, read) => {
    await expect(play<unknown>(null, read)).rejects.toThrow(DivergedError);
    expect(formatter.format()).toBe(formatter.format(Date.now()));
  });

  it("lets a reducer recognise a Date by its constructor", async () => {
    const reducer = (date: Date) =>
      date.constructor === Date && new Date(5).constructor === Date ? date : (undefined as never);
    await expect(play(new Date(1), reducer)).resolves.toBeUndefined();
    expect(new Date().constructor).toBe(Date);
  });

  it("passes a reducer that formats a given time", async () => {
    await expect(
      play("", (_, time) => `${formatter.format(time)} ${formatter.formatToParts(time).length}`),
    ).resolves.toBeUndefined();
  });
});

// Logged entries apply by this table for ever, on every version of Node.js.
describe("a timer that throws", () => {
  class PaymentError extends TypeError {}
  class OwnError extends RaftError {}
  class Refusal extends ActionRefusedError {}
  const raise = (thrown: unknown) => () => {
    throw thrown;
  };
  const DROPPING = [
    new Error("paid"),
    Object.assign(new Error("paid"), { code: "ERR_PAID", errno: 402 }),
    new PaymentError("declined"),
    new OwnError("no"),
    new Refusal("no"),
    new AccessError("forbidden", "no"),
    "paid",
  ].map(raise);
  const PARKING = [
    ...[
      new RangeError("own"),
      new TypeError("own"),
      new EvalError("own"),
      new AggregateError([]),
      { code: 7 },
      7,
      null,
      undefined,
    ].map(raise),
    () => (1).toLocaleString("en_US"),
    () => Buffer.alloc(1).readUInt32BE(),
    () => atob("*"),
    () => process.getBuiltinModule("node:assert").fail("own"),
    () => process.getBuiltinModule("node:zlib").gunzipSync("text"),
    () => new Table().with(1, new Map()),
  ];

  it("is dropped only by an exception that refuses on purpose", async () => {
    using _warnings = catchWarnings(/RXRAFT_(LIKELY_BUG|TIMER_DROPPED)/);
    const all = [...DROPPING, ...PARKING];
    const reducer = (state: number, [type, nth]: readonly [string, number], { at, now }: ReducerContext) => {
      if (type === "plan") at(String(nth), now, ["ring", nth]);
      else all[nth]?.();
      return state;
    };
    await using cluster = await openTestStores({ ids: ["a"], initial: 0, reducer, context: true });
    const dropped: unknown[] = [];
    cluster.member("a").transitions.subscribe(({ timer }) => timer && dropped.push(Number(timer)));
    for (const nth of all.keys()) await cluster.member("a").dispatch(["plan", nth]);
    await cluster.advance(5_000);
    expect(dropped).toEqual([...DROPPING.keys()]);
    expect(cluster.member("a").metrics.value.application?.timers).toBe(PARKING.length);
  });
});
