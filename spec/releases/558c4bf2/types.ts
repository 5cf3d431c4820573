// TypeScript written against release 558c4bf2. It is compiled, not run.
// program: a Table, the context and queries, with the page's types from the handler
import { BehaviorSubject, map, mergeMap, NEVER, type Observable, of } from "rxjs";
import * as raft from "rxraft";
import * as client from "rxraft/client";
import * as ops from "rxraft/ops";
import { openSqlite, type Sql } from "rxraft/sqlite";
import * as testing from "rxraft/testing";
type Todo = { readonly id: number; readonly text: string };
const node = { id: "a", dataDir: "d", compare: { strict: true, ignore: ["state.*.seenAt"] } };
const reducer = (todos: raft.Table<Todo>, todo: Todo, { user, now, at }: raft.ReducerContext<Todo>) => (
  at("again", now + 1, todo),
  todos.with([user, todo.id], todo)
);
const member = await raft.openReplicated({
  node,
  context: true,
  reducer,
  initial: new raft.Table<Todo>(),
  result: (todos) => todos.size,
  queries: {
    mine: ({ state, user }, limit: number) => state.range({ prefix: [user], limit }),
    one: ({ state }) => state.get(1),
  },
});
const handler = ops.storeHandler(member, {
  authorize: () => ({ user: "ann", view: (todos) => todos.size, queries: ["mine"], allow: true }),
  limits: { maxActionsPerMinute: 60 },
});
const page: client.StoreOf<typeof handler> = await client.connect("/todos", {
  headers: () => ({ "X-CSRF": "x" }),
  presence: { id: 0, text: "" },
});
export const answers: [readonly Todo[], Todo | null, number, number, Observable<readonly Todo[]>] = [
  await page.query("mine", 5, { timeoutMs: 1 }),
  await member.query("one"),
  page.state.value,
  (await page.dispatch({ id: 1, text: "" })).value,
  page.follow("mine", 5),
];
// program: what connect returns has events, metrics and queries
const remote = await client.connect<number, number>("/store");
export const own = [
  remote.events.pipe(
    client.ofType("JobEnded"),
    map(({ name, outcome }) => `${name} ${outcome}`),
  ),
  remote.metrics.value.application.locksHeld + 1,
  await remote.query("any", 1),
  of(1).pipe(raft.proposeTo(remote)),
];
export const names: Observable<string> = member.events.pipe(
  raft.ofType("LocksChanged"),
  mergeMap(({ changes }) => changes),
  map(({ name }) => name),
);
export const retry = (error: unknown): number | undefined =>
  error instanceof raft.OverloadedError ? (error.retryAfterMs ?? undefined) : member.metrics.value.application?.claims;
// program: a migration, in a service and in a test
const add = (sum: number, by: number) => sum + by;
const next = {
  reducer: ({ sum }: { sum: number }, by: number) => ({ sum: sum + by }),
  initial: { sum: 0 },
  migrations: { 1: { before: add, up: (sum: number) => ({ sum }), initial: 0, stateCodec: null } },
};
const cluster = await testing.openTestStores({
  reducer: add,
  initial: 0,
  startTime: new Date(),
  queries: { twice: ({ state }) => 2 * state },
});
export const sums: number[] = [
  (await raft.openReplicated({ node, ...next, version: 1 })).state.value.sum,
  (await cluster.restart("a", { ...next, version: 1 })).state.value.sum,
  await (await cluster.connect()).query("twice"),
];
// program: SQLite
const count = (sql: Sql) => sql<{ n: number }>`SELECT count(*) AS n FROM todos`[0]!.n;
const transactions = { clear: ({ sql }: { sql: Sql }) => void sql`DELETE FROM todos` };
const db = await openSqlite({
  node,
  migrations: ["", ""],
  transactions: {
    ...transactions,
    add: ({ sql, now, seed, user }, title: string) =>
      sql<Todo>`INSERT INTO todos VALUES (${title}, ${now}, ${seed}, ${user}) RETURNING *`[0]!,
  },
  since: { clear: 2 },
  queries: { count: ({ sql }) => count(sql) },
});
export const numbers: [number, number, number, number, Observable<number>] = [
  (await db.run("add", "milk")).id,
  await db.read(count),
  await db.query("count"),
  db.state.value.version,
  db.live(count),
];
export const served = [
  ops.storeHandler(db, { authorize: () => "write" }),
  ops.opsHandler(db),
  raft.whileHolding(db, "job", () => undefined),
  await db.dispatch(["add", "tea"], { key: "k" }),
];
// program: test doubles of a context, of Sql and of a remote store
const todo = (): never => {
  throw new Error("not in this test");
};
export const reduced = [
  reducer(
    new raft.Table(),
    { id: 1, text: "" },
    { now: 0, user: "", client: 0, random: () => 0, at() {}, whenGone() {}, cancel() {} },
  ),
  count(() => []),
];
export const double: client.RemoteStore<number, number> = {
  state: new BehaviorSubject(0),
  connection: new BehaviorSubject<client.Connection>("live"),
  events: NEVER,
  metrics: remote.metrics,
  query: todo,
  follow: todo,
  dispatch: todo,
  read: todo,
  lock: todo,
  tryLock: todo,
  stop: todo,
  [Symbol.asyncDispose]: todo,
};
// program: a variable that has its type from connect takes a double
export let inferred = await client.connect<number, number>("/store");
inferred = double;
// program: a machine that is compared, and a storage that keeps the note
export const machine: raft.StateMachine<string, number> = {
  apply: (batch) => batch.map(({ index }) => index),
  comparable: (from) => (from === undefined ? { data: {}, next: 1 } : { data: {} }),
  async *snapshot() {},
  async restore() {},
  reset() {},
};
export const storage: raft.Storage = {
  open: todo,
  append: todo,
  saveCommit: (_last, _isFinal, note) => void note?.length,
  read: todo,
  compact: todo,
  saveSnapshot: todo,
  readSnapshot: todo,
  close: todo,
};
