// TypeScript written against release 7b9691c0. It is compiled, not run.
// program: one subscription alerts on the problems of a whole cluster
import { defer, distinctUntilChanged, filter, interval, map, type Observable, switchMap } from "rxjs";
import * as raft from "rxraft";
import { type ClusterMetrics, connect, OverloadedError, watchCluster } from "rxraft/client";
import * as sqlite from "rxraft/sqlite";
import * as testing from "rxraft/testing";
const watch = watchCluster(["http://a:8101", "http://b:8101"], { token: process.env["RXRAFT_TOKEN"] });
export const lists: Observable<readonly raft.Problem[]> = watch.metrics.pipe(map(({ problems }) => problems), filter((problems) => problems !== undefined), distinctUntilChanged());
export const doubles: ClusterMetrics[] = [{ term: 0, leaderId: null, members: {} }, { term: 1, leaderId: "a", members: {}, problems: [] }];
// program: for await reads the log of a node, and the actions of a store
const options = { id: "a", peers: "a=h:1", dataDir: "d" };
const stateMachine: raft.StateMachine<string, null> = { apply: (batch) => batch.map(() => null), snapshot: () => new Blob([]).stream(), restore: async () => undefined, reset: () => undefined };
const node = await raft.openRaftNode({ ...options, stateMachine });
const store = await raft.openReplicated({ node: options, reducer: (total: number, by: number) => total + by, initial: 0 });
export const copied: [number, string | number][] = [];
for await (const { index, command } of raft.toAsyncIterable(node.committed({ from: 1, signal: AbortSignal.timeout(1) }))) copied.push([index, command.toUpperCase()]);
for await (const { index, action } of raft.toAsyncIterable(store.actions({ from: 1 }))) copied.push([index, action.toFixed()]);
export const numbers: AsyncIterable<number> = raft.toAsyncIterable(interval(1));
// program: an async job returns what ends its work, or an Observable
const consume = async () => ({ close: async () => undefined });
const closing = async () => { const consumer = await consume(); return () => consumer.close(); };
const client = await connect("/store", { state: false });
export const jobs: { stop(): Promise<void> }[] = [
  raft.whileLeader(store, closing), raft.whileHolding(client, "outbox", closing), raft.onSchedule(store, "* * * * *", closing),
  raft.whileLeader(node, async () => interval(1).subscribe()), raft.whileLeader(store, async () => interval(1)),
];
export const values: Observable<number> = raft.whileLeader(store, () => defer(consume).pipe(switchMap(() => interval(1))));
// program: a schedule and a pipe return an Observable of another library
const foreign = { [Symbol.observable]: () => ({ subscribe: (observer: { complete?(): void }) => (observer.complete?.(), { unsubscribe() {} }) }) };
raft.onSchedule(store, "* * * * *", () => foreign);
raft.pipeTransitions(store, "mail", () => foreign);
// program: a route passes an overload on, and a monitor counts the refusals
export const retryAfterOf = (error: unknown): number | undefined => (error instanceof OverloadedError || error instanceof raft.OverloadedError ? error.retryAfterMs : undefined);
const db = await sqlite.openDatabase({ node: options, migrations: [""] });
export const shed: Observable<number> = db.events.pipe(raft.ofType("WritesShed"), map(({ count }) => count));
export const total: number | undefined = db.metrics.value.application?.writesShed;
export const event: raft.RaftEvent = testing.testEvent("WritesShed", { count: 2 });
// program: a fold begins with the metrics of a running node
export const folded: Observable<raft.RaftMetrics> = node.events.pipe(raft.toMetrics(node.metrics.value));
