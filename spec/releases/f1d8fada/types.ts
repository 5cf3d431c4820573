// TypeScript written against release f1d8fada. It is compiled, not run.
// program: peers is one string, or an environment variable
import { distinctUntilChanged, map, type Observable } from "rxjs";
import * as raft from "rxraft";
import { connect, type StoreOf } from "rxraft/client";
import * as ops from "rxraft/ops";
import * as sqlite from "rxraft/sqlite";
import * as testing from "rxraft/testing";
type Order = { readonly id: number };
const node = { id: "a", dataDir: "d" };
const sum = { reducer: (total: number, by: number) => total + by, initial: 0 };
const store = await raft.openReplicated({ ...sum, node: { ...node, peers: "a=10.0.0.1:7101/8101/raft", founding: "manual", compare: { strict: false } } });
const db = await sqlite.openDatabase({ node: { ...node, peers: process.env["PEERS"] }, migrations: [""], pureQueries: true, transactions: { pay: (_, id: number): Order => ({ id }) }, queries: { order: (_, id: number): Order => ({ id }) } });
export const plain = await sqlite.openDatabase({ node: { ...node, peers: process.env["PEERS"] ?? "a=h:1" }, migrations: [], pureQueries: true });
// program: a route answers with the status of an error
export const statusOf = (error: unknown): number => (error instanceof raft.RaftError ? (error.suggestedStatus ?? 500) : 500);
// program: one subscription alerts on problems, and a test builds one by hand
const RANKS = { critical: 2, warning: 1 };
const line = ({ severity, code, subject, sinceTime, message, nextStep }: raft.Problem): [number, string, Date] => [RANKS[severity], code + subject + message + nextStep, new Date(sinceTime)];
export const alerts: Observable<readonly raft.Problem[] | undefined> = store.metrics.pipe(map((metrics) => metrics.problems), distinctUntilChanged());
export const reported: Observable<string[]> = store.events.pipe(raft.ofType("ProblemsReported"), map(({ code, problems }) => problems.map((each) => code + line(each)[1])));
line({ code: "mine", severity: "warning", subject: "cluster", sinceTime: 0, message: "", nextStep: "" });
export const disk: [number | null | undefined, boolean | undefined] = [db.metrics.value.storage?.marginBytes, db.metrics.value.hasLostFiles];
// program: a consumer has the key of each value, and its attempt
const send = async (key: string, attempt: number, signal: AbortSignal) => void [key, attempt, signal];
const consume = async ([first]: readonly raft.PipedTransition<number>[], { attempt = 1, signal }: raft.PipeContext) => { await send(first!.key!, attempt, signal); };
export const pipe: raft.Pipe = raft.pipeTransitions(store, "mail", consume);
export const piped: raft.PipedTransition<number> = { id: "5:1", key: "k-5-1", index: 5, origin: "dispatch", action: 1 };
// program: a client's calls take a token, and follow takes the options of query
const handler = ops.storeHandler(db, { authorize: () => "write" });
const client: StoreOf<typeof handler> = await connect("/store", { state: false });
export const calls: [Order, Order] = [(await client.dispatch(["pay", 1], { token: "ann", key: "k" })).value, await client.query("order", 1, { token: "ann", timeoutMs: 1 })];
await client.read({ token: "ann" });
const reading = { consistency: "stale", timeoutMs: 1000 } as const;
export const followed: Observable<Order>[] = [db.follow("order", 1, { ...reading, user: "ann" }), client.follow("order", 1, reading)];
// program: a test's grant is a function of the token
const cluster = await testing.openTestStores({ ...sum, node: { compare: { strict: true } } });
await (await cluster.connect({ grant: (token = "guest") => ({ user: token, allow: true }) })).dispatch(1, { token: "ann" });
await testing.openTestDatabases({ migrations: [""], pureQueries: true });
