/** The table of docs/guides/state.md: each value arrives as it was sent, or as the table says, or is refused. */
import { inspect } from "node:util";
import * as fc from "fast-check";
import { firstValueFrom } from "rxjs";
import {
  ActionRefusedError,
  EncodingError,
  KeyReusedError,
  msgpackCodec,
  pipeTransitions,
  replicatedMachine,
  type ReducerContext,
  ResultLostError,
  type Store,
  Table,
} from "rxraft";
import type { TransactionContext } from "rxraft/sqlite";
import { openTestDatabases, openTestNodes, openTestStores } from "rxraft/testing";
import { noChunks } from "../../lib/base/chunks.js";
import { seeded } from "../support/fuzz.js";
import { recorded } from "../support/recorded.js";
import { catchWarnings } from "../support/warnings.js";

const REFUSED = Symbol("refused");
const SAME = Symbol("same");

class Money {
  constructor(readonly cents: number) {}
}
class Priced extends Money {
  get euros(): number {
    return this.cents / 100;
  }
}

/** A row of the table. Each column has what arrives. */
interface Kind {
  readonly make: () => unknown;
  readonly action: unknown;
  readonly result: unknown;
  readonly state: unknown;
}
const row = (make: () => unknown, action: unknown, result: unknown, state: unknown): Kind => ({
  make,
  action,
  result,
  state,
});
const plain = (make: () => unknown): Kind => row(make, SAME, SAME, SAME);
const hidden = (make: () => unknown, rest: unknown): Kind => row(make, rest, rest, REFUSED);
const other = (make: () => unknown): Kind => row(make, REFUSED, REFUSED, REFUSED);

const bytes = fc.oneof(
  fc.uint8Array(),
  fc.constantFrom(300, 70_000).map((length) => new Uint8Array(length).fill(7)),
);
const plainKinds = fc.oneof(
  fc
    .oneof(
      fc.double(),
      fc.integer(),
      fc.boolean(),
      fc.constantFrom(null, undefined, -0, "\ud83d", "\ufeff"),
      fc.string({ unit: "binary" }),
      fc.bigInt(-(2n ** 63n), 2n ** 64n - 1n),
    )
    .map((value) => plain(() => value)),
  fc.date({ noInvalidDate: true }).map((date) => plain(() => new Date(date))),
  fc.date({ noInvalidDate: true }).map((date) => plain(() => Object.freeze(new Date(date)))),
  bytes.map((each) => plain(() => Uint8Array.from(each))),
  bytes.map((each) => plain(() => Buffer.from(each))),
);
const OTHER_KINDS = [
  row(() => Object.assign(Object.create(null) as object, { a: 1 }), { a: 1 }, { a: 1 }, { a: 1 }),
  hidden(() => Object.defineProperty({}, "a", { get: () => 1, enumerable: true }), { a: 1 }),
  hidden(() => ({ a: 1, [Symbol.for("b")]: 2 }), { a: 1 }),
  hidden(() => Object.defineProperty({ a: 1 }, "b", { value: 2 }), { a: 1 }),
  hidden(() => /b/.exec("abc"), ["b"]),
  hidden(() => Object.assign([1], { [Symbol.for("b")]: 2 }), [1]),
  hidden(() => Object.assign(new Date(5), { zone: "UTC" }), new Date(5)),
  row(() => new Money(5), { cents: 5 }, REFUSED, REFUSED),
  row(() => new Set([1, "a"]), [1, "a"], REFUSED, REFUSED),
  row(() => new Table([[1, { at: new Date(1), hash: Buffer.of(1) }]]), REFUSED, REFUSED, SAME),
  ...[() => new Map(), () => () => 0, () => new Date(NaN), () => new Priced(5), () => Symbol("a"), () => 2n ** 64n].map(
    other,
  ),
  ...[() => /a/, () => new Error("a"), () => Float64Array.of(1), () => new ArrayBuffer(1), () => new URL("a:b")].map(
    other,
  ),
  ...[() => new Array<number>(1), () => Object(1) as unknown, () => JSON.parse('{"__proto__":1}') as unknown].map(
    other,
  ),
];

type Tree = { readonly kind: Kind } | { readonly list: Tree[] } | { readonly fields: Record<string, Tree> };

const trees = fc.letrec<{ tree: Tree }>((tie) => ({
  tree: fc.oneof(
    { maxDepth: 2 },
    { arbitrary: fc.record({ kind: plainKinds }), weight: 3 },
    fc.record({ kind: fc.constantFrom(...OTHER_KINDS) }),
    fc.record({ list: fc.array(tie("tree"), { maxLength: 3 }) }),
    fc.record({ fields: fc.dictionary(fc.constantFrom("b", "a", "7", "", "toString"), tie("tree")) }),
  ),
})).tree;

function mapped(tree: Tree, leaf: (kind: Kind) => unknown): unknown {
  if ("kind" in tree) return leaf(tree.kind);
  if ("list" in tree) return tree.list.map((child) => mapped(child, leaf));
  return Object.fromEntries(Object.entries(tree.fields).map(([key, child]) => [key, mapped(child, leaf)]));
}

/** Tells all kinds apart, and shows the order of keys. */
const show = (value: unknown): string => inspect(value, { depth: null, maxArrayLength: 3, maxStringLength: null });
const made = (tree: Tree): unknown => mapped(tree, ({ make }) => make());

function expected(tree: Tree, column: "action" | "result" | "state", isOfClient = false): string | typeof REFUSED {
  let isRefused = false;
  const value = mapped(tree, (kind) => {
    isRefused ||= kind[column] === REFUSED;
    const arrived = kind[column] === SAME ? kind.make() : kind[column];
    return isOfClient && Buffer.isBuffer(arrived) ? new Uint8Array(arrived) : arrived;
  });
  return isRefused ? REFUSED : show(value);
}

/** What a call gives, or `REFUSED` if it fails with this class. */
const outcomeOf = (call: Promise<string>, refusal: abstract new (...args: never[]) => Error) =>
  call.catch((error: unknown) => (error instanceof refusal ? REFUSED : Promise.reject(error as Error)));

const ALL: Tree[] = OTHER_KINDS.map((kind) => ({ kind }));

beforeAll(async () => void ALL.push(...(await fc.sample(trees, seeded(150)))));

test("a reducer's actions, timers, results and states follow the table, also after a snapshot and a restart", async () => {
  using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
  type Action = readonly [type: "show" | "later" | "keep" | "return", nth: number, value?: unknown];
  const reducer = (state: Record<string, unknown>, [type, nth, value]: Action, { at, now }: ReducerContext<Action>) => {
    if (type === "later") at(`${nth}`, now + 60_000, ["show", -1 - nth, value]);
    if (type === "show") return { ...state, [`shown ${nth}`]: show(value) };
    return type === "keep" ? { ...state, [`kept ${nth}`]: [made(ALL[nth] as Tree)] } : state;
  };
  const result = (_: unknown, [type, nth]: Action) => (type === "return" ? made(ALL[nth] as Tree) : null);
  const queries = { show: (_: unknown, [value]: unknown[]) => show(value) };
  await using cluster = await openTestStores({ reducer, initial: {}, context: true, result, queries });
  const client = await cluster.connect({ state: false });
  const state: Record<string, string> = {};
  const results = async (id: string, nth: number) => {
    const call = (store: Pick<typeof client, "dispatch">) =>
      store.dispatch(["return", nth], { key: `${nth}` }).then(({ value }) => show(value));
    return [await outcomeOf(call(cluster.member(id)), ResultLostError), await outcomeOf(call(client), ResultLostError)];
  };
  const isSmall = (tree: Tree) => !/\((70000)\)|699\d\d more/.test(show(made(tree)));

  for (const [nth, tree] of ALL.entries()) {
    const store = nth % 2 === 0 ? cluster.member("a") : client;
    const sent = store.dispatch(["show", nth, made(tree)]).then(() => store.dispatch(["later", nth, made(tree)]));
    const arrived = expected(tree, "action");
    expect(
      await outcomeOf(
        sent.then(() => arrived as string),
        EncodingError,
      ),
    ).toBe(arrived);
    if (arrived !== REFUSED) state[`shown ${nth}`] = state[`shown ${-1 - nth}`] = show(arrived);
    if (isSmall(tree)) expect(await outcomeOf(store.query("show", [made(tree)]), EncodingError)).toBe(arrived);

    const kept = expected({ list: [tree] }, "state");
    expect(
      await outcomeOf(
        store.dispatch(["keep", nth]).then(() => kept as string),
        ActionRefusedError,
      ),
    ).toBe(kept);
    if (kept !== REFUSED) state[`kept ${nth}`] = kept;
    if (isSmall(tree))
      expect(await results("a", nth)).toEqual([expected(tree, "result"), expected(tree, "result", true)]);
  }

  await cluster.caughtUp();
  await cluster.member("b").node.takeSnapshot();
  for (const id of ["b", "c"]) await cluster.restart(id);
  await cluster.advance(61_000);
  for (const member of cluster.members)
    expect(Object.fromEntries(Object.entries(await member.read()).map(([key, value]) => [key, show(value)]))).toEqual(
      state,
    );
  for (const [nth, tree] of ALL.entries())
    if (isSmall(tree) && show(made(tree)).length < 500)
      expect((await results("b", nth))[0]).toBe(expected(tree, "result"));
});

test("a transaction's arguments, timers and results follow the table, also after a snapshot and a restart", async () => {
  using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
  const transactions = {
    show: ({ sql }: TransactionContext, nth: number, value: unknown) =>
      void sql`INSERT INTO shown VALUES (${nth}, ${JSON.stringify(show(value))})`,
    later: ({ at, now }: TransactionContext, nth: number, value: unknown) =>
      at(`${nth}`, now + 60_000, ["show", -1 - nth, value]),
    return: (_: TransactionContext, nth: number) => made(ALL[nth] as Tree),
  };
  await using cluster = await openTestDatabases({ migrations: ["CREATE TABLE shown (nth, text)"], transactions });
  const client = await cluster.connect({ state: false });
  const shown: Record<number, string> = {};
  const resultOf = (id: string, nth: number) =>
    outcomeOf(
      cluster
        .member(id)
        .dispatch(["return", nth], { key: `${nth}` })
        .then(({ value }) => show(value)),
      ActionRefusedError,
    );

  for (const [nth, tree] of ALL.entries()) {
    const store = (nth % 2 === 0 ? cluster.member("a") : client) as Store<unknown, unknown, unknown>;
    const sent = store.dispatch(["show", nth, made(tree)]).then(() => store.dispatch(["later", nth, made(tree)]));
    const arrived = expected(tree, "action");
    expect(
      await outcomeOf(
        sent.then(() => arrived as string),
        EncodingError,
      ),
    ).toBe(arrived);
    if (arrived !== REFUSED) shown[nth] = shown[-1 - nth] = JSON.stringify(arrived);
    expect(await resultOf("a", nth)).toBe(expected(tree, "result"));
  }

  await cluster.member("b").node.takeSnapshot();
  for (const id of ["a", "b", "c"]) await cluster.restart(id);
  await cluster.advance(65_000);
  const rows = await cluster.member("b").read((sql) => sql<{ nth: number; text: string }>`SELECT * FROM shown`);
  expect(Object.fromEntries(rows.map(({ nth, text }) => [nth, text]))).toEqual(shown);
  for (const [nth, tree] of ALL.entries())
    if (!show(made(tree)).includes("more")) expect(await resultOf("b", nth)).toBe(expected(tree, "result"));
});

describe("a Buffer", () => {
  const HASH = Buffer.from("c0ffee", "hex");
  const open = {
    reducer: () =>
      openTestStores({ ids: ["a"], initial: 0, reducer: (count, _: readonly ["add", Uint8Array]) => count + 1 }),
    database: () =>
      openTestDatabases({ ids: ["a"], migrations: [], transactions: { add: (_, _bytes: Uint8Array) => null } }),
  } as unknown as Record<
    "reducer" | "database",
    () => ReturnType<typeof openTestStores<number, readonly ["add", Uint8Array]>>
  >;

  it.each(["reducer", "database"] as const)("of a %s stays one in transitions, actions() and pipes", async (kind) => {
    await using cluster = await open[kind]();
    const store = cluster.member("a");
    const piped: unknown[] = [];
    pipeTransitions(store, "all", (batch) => void piped.push(...batch.flatMap(({ action }) => action?.[1] ?? [])));
    await cluster.advance(1_000);
    const [transitions, action] = [
      recorded(store.transitions, ({ action }) => action?.[1]),
      firstValueFrom(store.actions()),
    ];
    await store.dispatch(["add", HASH]);
    await cluster.advance(1_000);
    expect(show([...transitions.notes, (await action).action[1], ...piped])).toBe(show([HASH, HASH, HASH]));
  });

  it.each(["reducer", "database"] as const)("is like any bytes to the idempotency keys of a %s", async (kind) => {
    await using cluster = await open[kind]();
    const { index } = await cluster.member("a").dispatch(["add", new Uint8Array(HASH)], { key: "k" });
    for (const store of [cluster.member("a"), await cluster.connect()]) {
      expect(await store.dispatch(["add", HASH], { key: "k" })).toMatchObject({ index });
      await expect(store.dispatch(["add", HASH.subarray(1)], { key: "k" })).rejects.toThrow(KeyReusedError);
    }
  });

  it.each([{}, { stateCodec: msgpackCodec<Uint8Array[]>() }])(
    "stays one in `initial` and in a snapshot, with %j",
    async (options) => {
      const reducer = (all: Uint8Array[], bytes: Uint8Array) => [...all, bytes];
      await using cluster = await openTestStores({ initial: [HASH] as Uint8Array[], reducer, ...options });
      await cluster.member("b").dispatch(HASH);
      await cluster.member("b").node.takeSnapshot();
      await cluster.restart("b");
      for (const member of cluster.members) expect(show(await member.read())).toBe(show([HASH, HASH]));
    },
  );

  it("arrives at a replicatedMachine as a Uint8Array, which its state may keep", async () => {
    const stateMachine = () => replicatedMachine((_: unknown, bytes: Uint8Array) => ({ bytes }), null);
    await using cluster = await openTestNodes({ stateMachine });
    expect((await cluster.member("a").propose(HASH)).value).toEqual({ ok: true });
    expect(show(await cluster.member("a").read())).toBe(show({ bytes: new Uint8Array(HASH) }));
  });

  it("stays one in the command of a plain node", async () => {
    const stateMachine = () => ({
      apply: (batch: readonly { command: unknown }[]) => batch.map(({ command }) => show(command)),
      snapshot: () => noChunks(),
      restore: () => Promise.resolve(),
      reset: () => undefined,
    });
    await using cluster = await openTestNodes({ stateMachine });
    expect((await cluster.member("a").propose({ HASH })).value).toBe(show({ HASH }));
  });
});
