// Code that derives its types from rxraft's functions. A further overload, parameter or union can break it, although
// every plain call still compiles. Add to this file, and never change a line to suit a later release.
import { from, of, switchMap, type ObservableInput } from "rxjs";
import * as raft from "rxraft";
import * as ops from "rxraft/ops";
import * as sqlite from "rxraft/sqlite";
import * as testing from "rxraft/testing";

const node = { id: "a", dataDir: "d" };
const store = await raft.openReplicated({
  node,
  reducer: (sum: number, by: number) => sum + by,
  initial: 0,
  queries: { plus: ({ state }, more: number) => state + more, sum: ({ state }) => state },
});
const handler = ops.storeHandler(store, { authorize: () => "write" });
declare const remote: raft.StoreOf<typeof handler>;
declare const bounds: raft.BufferEventsOptions;
declare const answer: any;
type OfMember = Parameters<typeof store.follow<"plus">>;
type OfClient = Parameters<typeof remote.follow<"plus">>;

// Written for 0.3.0

const open: typeof sqlite.openDatabase = (options: sqlite.DatabaseOptions<any, any, any>) =>
  sqlite.openDatabase(options) as any;
const openInTest: typeof testing.openTestDatabases = (options: testing.TestDatabasesOptions<any, any, any>) =>
  testing.openTestDatabases(options) as any;
const openInferred: typeof sqlite.openDatabase = (options) => sqlite.openDatabase({ ...options, node });
const openAlone: typeof testing.openTestDatabases = (options) => testing.openTestDatabases({ ...options, ids: ["a"] });

const spreadToClient = (...args: OfMember) => remote.follow(...args);
const spreadToMember = (...args: OfClient) => store.follow(...args);
const askMember = (...args: OfMember) => store.query(...args);
const askClient = (...args: OfClient) => remote.query(...args);
const askClientBriefly = (...args: OfClient) => remote.query(...args, { timeoutMs: 100 });
const toClient: typeof store.follow = (name, ...rest) => remote.follow(name, ...rest);
const toMember: typeof remote.follow = (name, ...rest) => store.follow(name, ...rest);
const passedOn: typeof remote.follow = (name, ...rest) => remote.follow(name, ...rest);
const allPassedOn: typeof remote.follow = (...args) => remote.follow(...args);
const fakeFollow: typeof remote.follow = () => answer;
const allToMember: typeof remote.follow = (...args) => store.follow(...args);
const allToClient: typeof store.follow = (...args) => remote.follow(...args);
const bound: number | undefined = remote.follow.bind(remote)("plus", 1).value;
const double: Pick<typeof remote, "follow"> & { calls: number } = {
  calls: 0,
  follow(name, ...rest) {
    this.calls += 1;
    return remote.follow(name, ...rest);
  },
};
const exchanged: [typeof remote.follow, typeof store.follow] = [store.follow, remote.follow];
const followAny = <Name extends "plus" | "sum">(...args: Parameters<typeof remote.follow<Name>>) =>
  remote.follow<Name>(...args);
const followInferred = <Name extends "plus" | "sum">(...args: Parameters<typeof remote.follow<Name>>) =>
  remote.follow(...args);
const spreadAny = <Name extends "plus" | "sum">(...args: Parameters<typeof store.follow<Name>>) =>
  remote.follow(...args);
const sum: number | undefined = remote.follow("plus", 1).value;
// @ts-expect-error -- the argument is required
remote.follow("plus");
of(1).pipe(switchMap((store.follow<"plus">).bind(store, "plus")));
of(1).pipe(switchMap((remote.follow<"plus">).bind(remote, "plus")));

const buffer: typeof raft.bufferEvents = (consume, options) => raft.bufferEvents(consume, { ...options, capacity: 10 });
const bufferAndLog: typeof raft.bufferEvents = (consume, options) =>
  raft.bufferEvents((batch) => (console.log(batch.length), consume(batch)), options);
const bufferAndName: typeof raft.bufferEvents = (consume, options) =>
  raft.bufferEvents((batch) => (console.log(batch[0].type), consume(batch)), options);
const bufferAnnotated: typeof raft.bufferEvents = <E extends raft.StreamItem, R>(
  consume: (batch: readonly (E | raft.EventsMissed)[]) => ObservableInput<R>,
) => raft.bufferEvents<E, R>(consume, bounds);
const consumeEvents: Parameters<typeof raft.bufferEvents>[0] = (batch) => from(batch.map(({ type }) => type));
const bufferSpread = (...args: Parameters<typeof raft.bufferEvents>) => raft.bufferEvents(...args);
store.events.pipe(bufferSpread(consumeEvents, bounds));
const bufferAndRepeat: typeof raft.bufferEvents = (consume, options) =>
  raft.bufferEvents((batch) => from(consume(batch)), options);

// Written for 0.4.0

await sqlite.openDatabase({ node, migrations: [""] });
await testing.openTestDatabases({ migrations: [""] });

store.follow("plus", 1, { user: "ann" });
const userOf = (...[, , options]: OfMember): string | number | undefined => options?.user;
const optionsOf = (...[, , options]: OfMember): raft.UserOptions | undefined => options;
const forUser = (user: string, ...args: OfClient) => store.follow(...args, { user });
const followByName = <Q, Name extends keyof Q & string>(
  source: raft.RemoteStore<unknown, unknown, unknown, Q>,
  name: Name,
  ...argument: raft.ArgumentOf<Q[Name]>
): raft.LiveAnswer<raft.AnswerOf<Q[Name]>> => source.follow(name, ...argument);
const asAnn = (...[name, more, options]: OfMember) => store.follow(name, more, { ...options, user: "ann" });
// @ts-expect-error -- a client can't name its user
remote.follow("plus", 1, { user: "ann" });
// @ts-expect-error -- there is no such option
store.follow("plus", 1, { usr: "ann" });

store.transitions.pipe(raft.bufferEvents(async (batch) => batch.length, bounds));
const consumeRows: Parameters<typeof raft.bufferEvents<{ row: number }>>[0] = async (batch) => batch.length;
consumeRows([{ row: 1 }]);

type Peers = Readonly<Record<string, string | { readonly address: string }>> | undefined;
declare const peersOfOptions: [
  raft.NodeOptions<1, 1>["peers"],
  raft.RaftNodeOptions<1, 1>["peers"],
  raft.OpenNodeOptions<1, 1>["peers"],
  raft.OpenReplicatedOptions<1, 1>["node"]["peers"],
  sqlite.DatabaseOptions["node"]["peers"],
  Parameters<typeof raft.createRaftNode>[0]["peers"],
  Parameters<typeof raft.openRaftNode>[0]["peers"],
  Parameters<typeof raft.openRaftNode<1, 1>>[0]["peers"],
  Parameters<typeof raft.openReplicated>[0]["node"]["peers"],
  Parameters<typeof raft.openReplicated<1, 1>>[0]["node"]["peers"],
  Parameters<typeof sqlite.openDatabase>[0]["node"]["peers"],
  Parameters<typeof sqlite.openSqlite>[0]["node"]["peers"],
];
const peersAsObjects: Peers[] = peersOfOptions;
const openAndRead: typeof raft.openRaftNode = (options) => (options.peers?.[options.id], raft.openRaftNode(options));
const openAnnotated: typeof raft.openRaftNode = <C, R, Q, A>(options: raft.OpenNodeOptions<C, R, Q, A>) =>
  raft.openRaftNode(options);
const createAnnotated: typeof raft.createRaftNode = (options: raft.RaftNodeOptions<any, any, any, any>) => answer;
const openDatabaseAndRead: typeof sqlite.openDatabase = ({ node }) => (node.peers?.[node.id], answer);
const openStoreAndRead: typeof raft.openReplicated = (options: Pick<raft.OpenReplicatedOptions<any, any>, "node">) => (
  options.node.peers?.["a"],
  answer
);
const openStoreInferred: typeof raft.openReplicated = (options) => (options.node.peers?.["a"], answer);
const imitatedError: raft.RaftError = Object.assign(new Error(), { code: "MINE" });

// Written for 0.5.0

declare const variable: string | undefined;
declare const stateMachine: raft.StateMachine<number, number>;
const adding = { reducer: (sum: number, by: number) => sum + by, initial: 0 };
await raft.openRaftNode({ ...node, stateMachine, peers: variable });
await raft.openRaftNode({ ...node, stateMachine, peers: variable ?? { a: "h:1" } });
await raft.openRaftNode<number, number, never, never, string>({ ...node, stateMachine, peers: variable });
await raft.openRaftNode({ ...node, stateMachine, peers: answer });
await raft.openReplicated({ ...adding, node: { ...node, peers: variable } });
await raft.openReplicated<number, number>({ ...adding, node: { ...node, peers: variable } });
await raft.openReplicated({ ...adding, context: true, node: { ...node, peers: "a=h:1" } });
await sqlite.openDatabase({ node: { ...node, peers: variable }, migrations: [""] });
await sqlite.openDatabase({
  node: { ...node, peers: "a=h:1" },
  migrations: [],
  transactions: { now: ({ now }) => now },
});
// @ts-expect-error -- an array is no list of peers
await raft.openRaftNode({ ...node, stateMachine, peers: ["a=h:1"] });
// @ts-expect-error -- there is no such setting
await raft.openRaftNode({ ...node, stateMachine, peers: { a: { address: "h:1", prority: 1 } } });

store.follow("sum", undefined, { timeoutMs: 100, consistency: "stale", user: "ann" });
remote.follow("sum", undefined, { timeoutMs: 100 });
const followLikeQuery = (...args: Parameters<typeof store.query<"plus">>) => store.follow(...args);
const followLikeClientQuery = (...args: Parameters<typeof remote.query<"plus">>) => remote.follow(...args);
// @ts-expect-error -- a client follows all its queries as one user
remote.follow("plus", 1, { token: "secret" });

// Doubles of `follow`, written for 0.5.0

type Queries = NonNullable<(typeof store)["~queries"]>;
type Answers<Name extends keyof Queries> = raft.LiveAnswer<raft.AnswerOf<Queries[Name]>>;
class Double implements Pick<typeof store, "follow"> {
  calls = 0;
  follow<Name extends keyof Queries>(name: Name, ...argument: raft.ArgumentOf<Queries[Name]>): Answers<Name> {
    return remote.follow(name, ...argument);
  }
}
const callsByName = { plus: 0, sum: 0 };
const counted: typeof remote.follow = (name, ...rest) => (callsByName[name]++, remote.follow(name, ...rest));
remote.follow<"plus", "plus">("plus", 1, { timeoutMs: 100 });
remote.follow.call(remote, "plus", 1, { timeoutMs: 100 });
// A union is callable only if its signatures have the same type parameters. So a member's `follow` can't get a second one.
(variable ? new Double() : store).follow("plus", 1);

// What a program of 0.4.0 writes since 0.5.0

// A union of a member and a client takes the type of the client.
const memberOrClient: typeof remote = variable ? store : remote;
const followed: number | undefined = memberOrClient.follow("plus", 1).value;

// A double of a client takes the type of its `follow` from the client.
class DoubleOfClient implements Pick<typeof remote, "follow"> {
  follow: (typeof remote)["follow"] = (name, ...rest) => answer;
}

const database = await sqlite.openDatabase({
  node,
  migrations: [""],
  transactions: { twice: (_, amount: number) => 2 * amount, name: () => "a" },
  queries: { same: (_, amount: number) => amount },
});
const databaseHandler = ops.storeHandler(database, { authorize: () => "write" });
declare const databaseClient: raft.StoreOf<typeof databaseHandler>;
const databaseOrClient: raft.StoreOf<typeof databaseHandler> = variable ? database : databaseClient;
const dispatched: number = (await databaseOrClient.dispatch(["twice", 1])).value;
const followedInDatabase: number | undefined = databaseOrClient.follow("same", 1).value;

// Code that reads a `grant` excludes the function, in the type or by a check.
type PlainGrant = Exclude<testing.TestClientOptions<number, number>["grant"], Function>;
const userOfGrant = (grant: PlainGrant) => (typeof grant === "string" ? grant : grant?.user);
const userOfOptions = ({ grant }: testing.TestClientOptions<number, number>) =>
  typeof grant === "object" ? grant.user : undefined;
