/** Whatever bug the application has, its text reaches only the member's own log, and the `cause` of an error. */
import * as fc from "fast-check";
import { firstValueFrom, type Observable } from "rxjs";
import { type RaftEvent, type ReducerContext, type ReplicatedStore, pipeTransitions } from "rxraft";
import type { Grant } from "rxraft/ops";
import type { TransactionContext } from "rxraft/sqlite";
import { openTestDatabases, openTestStores, type TestStores } from "rxraft/testing";
import { UNEXPECTED } from "../support/bugs.js";
import { earlierDisks } from "../support/earlier-members.js";
import { seeded } from "../support/fuzz.js";
import { recorded } from "../support/recorded.js";
import { type Program, RolloutCluster } from "../support/rollout-cluster.js";
import { catchWarnings } from "../support/warnings.js";

const MARKER = "PIN_4711";
const assert = process.getBuiltinModule("node:assert");

/** Each gets a row of Bob, and throws an exception that quotes it. */
const BUGS: Record<string, (row: string) => unknown> = {
  assignment: (row) => Object.assign(Object.freeze({ [row]: 1 }), { [row]: 2 }),
  field: (row) => (undefined as never)[row],
  json: (row) => JSON.parse(row) as unknown,
  bigint: (row) => BigInt(row),
  locale: (row) => (1).toLocaleString(row),
  zone: (row) => new Date(0).toLocaleString("en", { timeZone: row }),
  pattern: (row) => new RegExp(`(${row}`),
  encoding: (row) => Buffer.from("a").toString(row as never),
  assertion: (row) => assert.strictEqual(row, "another"),
  file: (row) => process.getBuiltinModule("node:fs").readFileSync(`/${row}`),
  clone: (row) => structuredClone(Symbol(row)),
  several: (row) => raise(new AggregateError([new Error(row)], "")),
  object: (row) => raise({ message: row, toString: () => row }),
  range: (row) => raise(new RangeError(row)),
};
const PLACES = ["action", "timer", "state", "result", "query", "view", "allow"] as const;

type Action = readonly [type: "fail" | "ring", place: (typeof PLACES)[number], bug: string];
type Store = ReplicatedStore<unknown, Action, unknown, { rows: (context: never, bug: string) => unknown }>;
type Cluster = TestStores<unknown, Action, unknown, { rows: (context: never, bug: string) => unknown }>;

function raise(thrown: unknown): never {
  throw thrown;
}

const meet = (bug: string, row: string): unknown => BUGS[bug]?.(row);

const REDUCER = {
  context: true,
  initial: { ann: [], bob: MARKER },
  reducer(state: { bob: string }, [type, place, bug]: Action, { at, now }: ReducerContext<Action>) {
    if (type === "ring" || place === "action") meet(bug, state.bob);
    if (place === "timer") at(bug, now, ["ring", place, bug]);
    return place === "state" ? { ...state, seen: { [state.bob]: new Map() } } : state;
  },
  result: (state: { bob: string }, [, place, bug]: Action) => (place === "result" ? meet(bug, state.bob) : null),
  queries: { rows: ({ state }: { state: { bob: string } }, bug: string) => meet(bug, state.bob) },
};

const bobOf = (sql: TransactionContext["sql"]): string =>
  sql<{ bob: string }>`SELECT 'PIN' || '_4711' AS bob`[0]?.bob ?? "";

const DATABASE = {
  migrations: ["CREATE TABLE notes (text)"],
  transactions: {
    fail({ sql, at, now }: TransactionContext, place: string, bug: string) {
      if (place === "action") meet(bug, bobOf(sql));
      if (place === "timer") at(bug, now, ["ring", place, bug]);
      if (place === "state") return sql`SELECT json_extract('{}', ${bobOf(sql)})`;
      return place === "result" ? { [bobOf(sql)]: new Map() } : null;
    },
    ring: ({ sql }: TransactionContext, _place: string, bug: string) => meet(bug, bobOf(sql)),
  },
  queries: { rows: ({ sql }: Pick<TransactionContext, "sql">, bug: string) => meet(bug, bobOf(sql)) },
};

/** All that a route might pass on. */
const textOf = (error: unknown): string => {
  const { message, stack } = error as Error;
  return JSON.stringify([message, stack, { ...(error as object) }]);
};
const told = (call: Promise<unknown>): Promise<string> => call.then((value) => JSON.stringify(value ?? null), textOf);
const first = (stream: Observable<unknown>) => firstValueFrom(stream);

function grantOf(place: string, bug: string): Grant<unknown, Action> {
  return {
    user: "ann",
    queries: ["rows"],
    view: () => (place === "view" ? meet(bug, MARKER) : null),
    allow: () => (place === "allow" ? Boolean(meet(bug, MARKER)) : true),
  };
}

/** Ann meets the bug through a client and through a route of this member. */
async function callsOfAnn(cluster: Cluster, id: string, [place, bug]: readonly [Action[1], string]): Promise<string[]> {
  const member: Store = cluster.member(id);
  const client = await cluster.connect({ members: [id], state: false, grant: grantOf(place, bug) });
  const [action, key, user] = [["fail", place, bug] as const, `${place} ${bug}`, "ann"];
  if (place === "view") return [await told(client.read())];
  const calls =
    place === "query"
      ? [
          client.query("rows", bug),
          first(client.follow("rows", bug)),
          member.query("rows", bug, { user }),
          first(member.follow("rows", bug, { user })),
        ]
      : [client.dispatch(action, { key }), member.dispatch(action, { key, user })];
  return Promise.all(calls.map(told));
}

const cases = fc.uniqueArray(fc.tuple(fc.constantFrom(...PLACES), fc.constantFrom(...Object.keys(BUGS))), {
  minLength: 10,
  maxLength: 14,
  selector: String,
});

test.each(Object.keys(BUGS))("the bug %s quotes its row", (bug) => {
  const error = (() => {
    try {
      return meet(bug, MARKER);
    } catch (thrown) {
      return thrown;
    }
  })() as AggregateError;
  expect([error.message, ...((error.errors ?? []) as Error[])].join()).toContain(MARKER);
});

test.each([
  ["a reducer", (node: object) => openTestStores({ ...REDUCER, node } as never)],
  ["a database", (node: object) => openTestDatabases({ ...DATABASE, node })],
])("no bug of %s shows Ann a row of Bob, at first or on a repeat with her key", async (_, open) => {
  using warnings = catchWarnings(/./);
  const property = fc.property(cases, async (drawn) => {
    const events: RaftEvent[] = [];
    await using cluster = (await open({ reporter: (event: RaftEvent) => events.push(event) })) as unknown as Cluster;
    const a = cluster.member("a");
    const refusals = [
      recorded(a.transitions, ({ refusal }) => refusal),
      recorded(a.actions(), ({ refusal }) => refusal),
    ];
    const piped: unknown[] = [];
    pipeTransitions(a, "all", (batch) => void piped.push(...batch), { includeRefusals: true });
    await cluster.advance(1_000);
    const seen: string[] = [];
    for (const each of drawn) seen.push(...(await callsOfAnn(cluster, "a", each)));
    await cluster.advance(2_000);
    await cluster.member("b").node.takeSnapshot();
    await cluster.restart("b");
    await cluster.caughtUp();
    for (const each of drawn) seen.push(...(await callsOfAnn(cluster, "b", each)));
    const metrics = cluster.members.map((member) => member.metrics.value);
    // A recording and the routes of the operators have these events and metrics.
    expect(JSON.stringify([seen, refusals.map(({ notes }) => notes), piped, events, metrics])).not.toContain(MARKER);
    expect(seen.join()).toMatch(/the member's log has the reason/);
  });
  await fc.assert(property, seeded(4));
  expect(warnings.join()).toContain(MARKER);
});

describe("a cluster of format 7", () => {
  afterEach(() => jest.restoreAllMocks());

  it("stores the text of a bug as 0.9.0 does, but tells it to nobody", async () => {
    const cluster = new RolloutCluster();
    for (const [id, disk] of earlierDisks(cluster.ids, 7, [])) cluster.disks.set(id, disk);
    for (const id of cluster.ids) await cluster.start(id, REDUCER as unknown as Program);
    const store = await cluster.leader();
    const refusals = [
      recorded(store.transitions, ({ refusal }) => refusal),
      recorded(store.actions(), ({ refusal }) => refusal),
    ];
    for (const id of cluster.ids)
      await expect(cluster.run(cluster.store(id).dispatch(["fail", "action", "json"], { key: "k" }))).rejects.toThrow(
        UNEXPECTED,
      );
    await cluster.dispatch(["fail", "timer", "locale"]);
    await cluster.settle();
    expect(cluster.eventsOf("TimersFired")).toMatchObject(
      cluster.ids.map(() => ({ error: expect.stringMatching(UNEXPECTED) })),
    );
    expect(JSON.stringify([refusals.map(({ notes }) => notes), cluster.events])).not.toContain(MARKER);

    const { index: session } = await cluster.run(store.node.propose({ type: "openSession", wallTime: 0 }));
    const command = { type: "command", session, sequence: 1, ackedThrough: 0, wallTime: 0, format: 3 } as const;
    const stored = await cluster.run(store.node.propose({ ...command, command: ["fail", "action", "json"] }));
    expect(stored.value).toMatchObject({ value: { message: expect.stringContaining(MARKER) } });
  });

  it("tells no caller and no event the text of a bug in a migration", async () => {
    const cluster = await RolloutCluster.started(REDUCER as unknown as Program);
    await cluster.dispatch(["fail", "query", ""]);
    const migrations = { 1: { before: REDUCER.reducer, up: ({ bob }: { bob: string }) => meet("json", bob) } };
    const error = await cluster
      .start("a", { ...REDUCER, version: 1, migrations } as unknown as Program)
      .catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({ name: "ConfigError", cause: { message: expect.stringContaining(MARKER) } });
    expect(JSON.stringify([(error as Error).message, cluster.events])).not.toContain(MARKER);
    expect(cluster.warnings.join()).toContain(MARKER);
  });
});
