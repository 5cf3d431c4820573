/** Clusters of each shape, whose processes make every kind of call while rxraft also makes calls of its own. */
import type { Observable } from "rxjs";
import {
  type CallKind,
  type CallOptions,
  msgpackCodec,
  openSession,
  pipeTransitions,
  type RaftEvent,
  type RaftNode,
  type RemoteStore,
  withSessions,
} from "../../../lib/index.js";
import { d1Of } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases, openTestNodes, openTestStores, type TestCluster } from "../../../lib/testing/index.js";
import { ListMachine } from "../../support/list-machine.js";
import { ThreadedCluster } from "../../support/threaded-cluster.js";
import { startThreadedStores } from "../../support/threaded-stores.js";

/** `n` is a random number from 0 to 9. Applications refuse 0. */
type Call = readonly [CallKind, (n: number, options: CallOptions) => Promise<unknown>];

export interface Process {
  readonly events: Observable<RaftEvent>;
  readonly calls: readonly Call[];
  readonly stop: () => Promise<void>;
  /** Makes a member fail with a `FatalError`. */
  readonly fail?: () => void;
}

export interface World {
  readonly processes: readonly Process[];
  readonly advance: (ms: number) => Promise<void>;
  readonly isolate: (id: string) => void;
  readonly heal: () => void;
  readonly close: () => Promise<void>;
}

type AnyNode = RaftNode<never, unknown, never, unknown>;

const IDS = ["a", "b", "c"];
const LIMITS = { maxPendingProposals: 8, maxPendingReads: 8 };
const ignore = (): void => undefined;

export const WORLDS: Readonly<Record<string, () => Promise<World>>> = {
  async "plain nodes with sessions"() {
    const cluster = await openTestNodes({
      stateMachine: () => withSessions(new ListMachine(), { resultCodec: msgpackCodec<number>() }),
      node: LIMITS,
    });
    const processes = await Promise.all(
      cluster.members.map(async (node) => {
        const session = await openSession(node, { clock: cluster.clock });
        return member(node as AnyNode, node, [
          ["write", (n, options) => node.propose({ type: "plain", command: String(n) }, options)],
          ["write", (n, options) => session.propose(String(n), options)],
          ["read", (_, options) => node.read("", options)],
        ]);
      }),
    );
    return worldOf(cluster, processes);
  },

  async "plain nodes with threads"() {
    const cluster = new ThreadedCluster();
    const processes = (await cluster.start()).map(({ node }) =>
      member(node as AnyNode, node, [
        ["write", (n, options) => node.propose(String(n), options)],
        ["read", (n, options) => node.read("", { ...options, consistency: n < 5 ? "stale" : "lease" })],
      ]),
    );
    return threadedWorldOf(cluster, processes);
  },

  async "stores with threads"() {
    const { cluster, leader, follower, third } = await startThreadedStores();
    await cluster.clock.advance(250); // for the reports of the calls that have opened the sessions
    const members = [leader, follower, third].map(({ store }) => member(store.node as AnyNode, store, callsOf(store)));
    const client = await follower.connect({ hasState: true });
    return threadedWorldOf(cluster, [...members, clientOf(client, callsOf(client))]);
  },

  async "stores with timers, locks and a pipe"() {
    const cluster = await openTestStores({
      context: true,
      initial: 0,
      reducer(sum: number, by: number, context) {
        if (by === 0) throw new Error("nothing to add");
        if (by === 1) context.at("more", context.now + 100, 2);
        return sum + by;
      },
      queries: { sum: ({ state }) => state },
      node: LIMITS,
    });
    const client = await cluster.connect({ presence: 3, onUnhandledError: ignore });
    await client.lock("door");
    for (const store of [client, ...cluster.members]) store.follow("sum").subscribe({ error: ignore });
    for (const store of cluster.members) pipeTransitions(store, "audit", ignore, { onError: ignore });
    const members = cluster.members.map((store) => member(store.node as AnyNode, store, callsOf(store)));
    return worldOf(cluster, [...members, clientOf(client, callsOf(client))]);
  },

  async databases() {
    const cluster = await openTestDatabases({
      migrations: ["CREATE TABLE numbers (n INTEGER CHECK (n > 0))"],
      transactions: { add: ({ sql }, n: number) => void sql`INSERT INTO numbers VALUES (${n})` },
      queries: { sum: ({ sql }) => sql`SELECT sum(n) FROM numbers` },
    });
    const client = await cluster.connect();
    const members = cluster.members.map((db) =>
      member(db.node as AnyNode, db, [
        ...callsOf(db, (n) => ["add", n]),
        ["write", (n) => db.run(n === 9 ? ("unknown" as "add") : "add", n)],
        [
          "write",
          (n) =>
            d1Of(db)
              .prepare(n === 9 ? "VACUUM" : `INSERT INTO numbers VALUES (${n})`)
              .run(),
        ],
        ["read", () => d1Of(db).prepare("SELECT n FROM numbers").first()],
        ["read", (_, options) => db.read((sql) => sql`SELECT 1`, options)],
      ]),
    );
    return worldOf(cluster, [
      ...members,
      clientOf(
        client,
        callsOf(client, (n) => ["add", n]),
      ),
    ]);
  },
};

function callsOf(given: object, actionOf = (n: number): unknown => n): Call[] {
  const store = given as RemoteStore;
  return [
    ["write", (n, options) => store.dispatch(actionOf(n), options)],
    ["write", (n, options) => store.dispatch(actionOf(n), { ...options, key: `key ${n % 3}` })],
    ["read", (_, options) => store.read(options)],
    ["read", (n, options) => store.query("sum", null, { ...options, consistency: n < 5 ? "stale" : "linearizable" })],
  ];
}

function member(node: AnyNode, owner: { stop(): Promise<void> }, calls: readonly Call[]): Process {
  const fail = (): void => node.internals.raiseFatal("apply", new Error("a planted fault"));
  return { events: node.events, calls, stop: () => owner.stop(), fail };
}

function clientOf(client: Pick<RemoteStore, "events" | "stop">, calls: readonly Call[]): Process {
  return { events: client.events, calls, stop: () => client.stop() };
}

function worldOf(cluster: TestCluster<unknown>, processes: readonly Process[]): World {
  return {
    processes,
    advance: (ms) => cluster.advance(ms),
    isolate: (id) => cluster.partition(id),
    heal: () => cluster.heal(),
    close: () => cluster.close(),
  };
}

function threadedWorldOf({ clock, network }: ThreadedCluster, processes: readonly Process[]): World {
  return {
    processes,
    advance: (ms) => clock.advance(ms),
    isolate: (id) =>
      network.partition(
        [id],
        IDS.filter((other) => other !== id),
      ),
    heal: () => network.heal(),
    close: () => Promise.resolve(),
  };
}
