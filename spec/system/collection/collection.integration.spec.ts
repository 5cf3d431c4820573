/** What a member has replaced or ended is collected. Each test ends things that it has noted, and looks for survivors. */
import { NEVER, type Observable, Subscription, switchMap } from "rxjs";
import {
  ActionRefusedError,
  pipeTransitions,
  RaftError,
  type ReplicatedStore,
  waitFor,
  whileHolding,
  whileLeader,
} from "../../../lib/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { connect } from "../../../lib/remote/client/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { long, longUnless } from "../../support/long.js";
import { listen } from "../../support/served-store.js";
import { Cluster, PATIENT } from "./cluster.js";
import { DATABASE, type Kind, PLAIN_NODE, REDUCER } from "./kinds.js";
import { type Thing, Things } from "./things.js";

describe(PLAIN_NODE.name, () => ofEveryKind(PLAIN_NODE));
describe(REDUCER.name, () => [ofEveryKind, ofStores].forEach((define) => define(REDUCER)));
describe(DATABASE.name, () => [ofEveryKind, ofStores].forEach((define) => define(DATABASE)));

/** The rows of a database are not in memory. */
function statesOf(kind: Kind): Thing[] {
  return kind === DATABASE ? [] : ["state"];
}

function tablesOf(kind: Kind): Thing[] {
  return kind === PLAIN_NODE ? [] : ["table"];
}

function ofEveryKind(kind: Kind): void {
  const quickForReducers = longUnless(kind === REDUCER, test);

  quickForReducers("frees its state, its actions and their results after a later write", async () => {
    await using cluster = await Cluster.of(kind);
    const survivors = cluster.things.take(...statesOf(kind), "action", "result");
    await cluster.write();
    expect(await survivors()).toEqual([]);
  });

  long(test)("frees the chunks and the state of a snapshot that it has saved", async () => {
    await using cluster = await Cluster.of(kind);
    await cluster.member().node.takeSnapshot();
    const survivors = cluster.things.take(...statesOf(kind), "chunk");
    await cluster.write();
    expect(await survivors()).toEqual([]);
  });

  quickForReducers("frees the chunks and the state of the snapshot from which it has started", async () => {
    await using cluster = await Cluster.of(kind);
    await cluster.member().node.takeSnapshot();
    await cluster.stop();
    cluster.things.clear();
    await cluster.start();
    const survivors = cluster.things.take(...statesOf(kind), ...tablesOf(kind), "chunk");
    await cluster.write();
    expect(await survivors()).toEqual([]);
  });

  long(test)("frees all that a snapshot of the leader replaces, and both free its chunks", async () => {
    await using cluster = await leavingBehind(kind);
    await cluster.start("c");
    await waitFor(cluster.member("c").node, ({ counters }) => counters.snapshotsReceived > 0, PATIENT);
    await cluster.write("c");
    const survivors = cluster.things.take(...statesOf(kind), ...tablesOf(kind), "chunk");
    await cluster.write("c");
    expect(await survivors()).toEqual([]);
  });

  long(test)("frees the action of a call that has failed", async () => {
    await using cluster = await Cluster.of(kind, ["a", "b"]);
    await cluster.stop("b");
    cluster.things.clear();
    const call = () => cluster.member().write(cluster.things.note("action", { text: "late" }), { timeoutMs: 100 });
    expect(await call().catch((error: unknown) => error instanceof RaftError)).toBe(true);
    expect(await cluster.things.take("action")()).toEqual([]);
  });

  long(test)("frees a subscriber that has unsubscribed", async () => {
    await using cluster = await Cluster.of(kind);
    await whileSubscribed(cluster, () => cluster.write());
    expect(await cluster.things.take("subscriber", ...(kind === PLAIN_NODE ? [] : ["rows" as const]))()).toEqual([]);
  });

  test("is freed as a whole after stop(), with its subscribers and jobs", async () => {
    await using cluster = await Cluster.of(kind);
    subscribeToAll(cluster);
    await runJob(cluster);
    await cluster.write();
    await cluster.member().node.takeSnapshot();
    await cluster.stop();
    expect(await cluster.things.take("member", "subscriber", "action", "result", ...statesOf(kind))()).toEqual([]);
  });
}

function ofStores(kind: Kind): void {
  test("frees an action that it has refused", async () => {
    await using cluster = await Cluster.of(kind);
    expect(await cluster.write("a", { text: "" }).catch((error: unknown) => error instanceof ActionRefusedError)).toBe(
      true,
    );
    const survivors = cluster.things.take(...statesOf(kind), "action");
    await cluster.write();
    expect(await survivors()).toEqual([]);
  });

  long(test)("frees what came before a migration", async () => {
    await using cluster = await Cluster.of(kind);
    await cluster.stop();
    await cluster.start("a", { isMigrated: true });
    await cluster.write();
    expect(await cluster.member().store?.query("all")).toContainEqual(expect.objectContaining({ tag: "new" }));
    const survivors = cluster.things.take(...statesOf(kind), "action", "result");
    await cluster.write();
    expect(await survivors()).toEqual([]);
  });

  long(test)("frees states and actions that locks, jobs and a pipe have met, through a change of leader", async () => {
    await using cluster = await Cluster.of(kind, ["a", "b", "c"]);
    const counts = { jobs: 0, piped: 0 };
    for (const id of ["a", "b", "c"]) {
      const store = cluster.member(id).store as ReplicatedStore<object, never>;
      const job = () => ((counts.jobs += 1), () => undefined);
      whileLeader(store, job);
      store.state.pipe(switchMap(() => whileHolding(store, "job", () => NEVER))).subscribe();
      pipeTransitions(store, "pipe", (batch) => void (counts.piped += batch.length));
    }
    for (const id of ["b", "c", "a"]) {
      const before = { ...counts };
      const { node } = cluster.member(id);
      const isLeader = node.metrics.value.role === "leader";
      await node.transferLeadership(isLeader ? null : id, PATIENT);
      await cluster.write(id);
      await eventually(() => counts.jobs > before.jobs && counts.piped > before.piped);
    }
    const survivors = cluster.things.take(...statesOf(kind), "action", "result");
    await cluster.write();
    expect(await survivors()).toEqual([]);
  });

  long(test)("frees the earlier rows of a followed query", async () => {
    await using cluster = await Cluster.of(kind);
    await whileSubscribed(cluster, async () => {
      await cluster.write();
      const survivors = cluster.things.take("rows");
      await cluster.write();
      await cluster.write();
      expect(await survivors()).toEqual([]);
    });
  });

  long(test.each(["has stopped", "is cut off"]))("frees earlier views, and all of a client that %s", async (how) => {
    await using cluster = await Cluster.of(kind);
    const { things } = cluster;
    const hasView = kind === REDUCER;
    const shown: Thing[] = hasView ? ["rows", "view"] : ["rows"];
    const view = (state: unknown) => things.note("view", { state });
    const authorize = () => things.note("client", { user: "ann", queries: ["all"], view });
    const handler = storeHandler(cluster.member().store as never, { authorize });
    const { url, server } = await listen(handler, (close) => cluster.atEnd.add(close));
    async function visit(): Promise<void> {
      const client = things.note("client", await connect<object, never>(url, { state: hasView }));
      let answers = 0;
      client.follow("all").subscribe((rows) => (things.note("rows", rows as object), (answers += 1)));
      if (hasView) client.state.subscribe((state) => things.note("view", state));
      await eventually(() => answers === 1);
      const survivors = things.take(...shown);
      await cluster.write();
      await eventually(() => answers === 2);
      expect(await survivors()).toEqual([]);
      if (how === "is cut off") server.close().closeAllConnections();
      await client.stop();
    }
    await visit();
    expect(await things.take("client", ...shown)()).toEqual([]);
  });

  longUnless(kind === REDUCER, test)(
    "frees what an aborted call of a client holds, while the client runs",
    async () => {
      await using cluster = await Cluster.of(kind);
      const handler = storeHandler(cluster.member().store as never, {
        authorize: () => ({ user: "ann", queries: ["all"] }),
      });
      const { url } = await listen(handler, (close) => cluster.atEnd.add(close));
      await using client = await connect<object, never>(url, { state: false });
      async function abortCall(): Promise<void> {
        const controller = new AbortController();
        const call = client.query("all", null, { signal: controller.signal });
        controller.abort(cluster.things.note("reason", {}));
        expect(await call.catch(() => "rejected")).toBe("rejected");
      }
      await abortCall();
      await client.query("all", null);
      expect(await cluster.things.take("reason")()).toEqual([]);
    },
  );
}

describe("a database frees its keys before it restores those of the leader, while a call waits", () => {
  test.each(["write", "refuse"] as const)("with a transaction that would %s", async (name) => {
    using things = new Things();
    let trials = 0;
    const write = () => (trials += 1);
    const refuse = () => {
      throw new Error(`trial ${write()} is refused`);
    };
    const transactions = { write, refuse };
    await using cluster = await openTestDatabases({ migrations: ["CREATE TABLE notes (text)"], transactions });
    await cluster.member("c").run("write");
    cluster.partition("c");
    const leader = await cluster.leader();
    await leader.run("write");
    leader.node.compactLog((await leader.node.takeSnapshot()).last.index);

    things.clear();
    const [found, trialsBefore] = [[] as Thing[][], trials];
    things.before.reset = () => eventually(() => trials > trialsBefore);
    things.before.restore = async () => void found.push(await things.take("table")());
    const waiting = cluster.member("c").dispatch([name], PATIENT);
    cluster.heal();
    await (name === "write" ? waiting : expect(waiting).rejects.toThrow(ActionRefusedError));
    expect(found).toEqual([[]]);
  });
});

async function runJob(cluster: Cluster): Promise<void> {
  let isRunning = false;
  const job = () => ((isRunning = true), () => undefined);
  whileLeader(cluster.member().node, cluster.things.note("subscriber", job));
  await eventually(() => isRunning);
}

/** Member c is down, and the others have compacted the entries that it lacks. */
async function leavingBehind(kind: Kind): Promise<Cluster> {
  const cluster = await Cluster.of(kind, ["a", "b", "c"]);
  await cluster.write("c");
  await cluster.member("c").node.takeSnapshot();
  await cluster.stop("c");
  for (const id of ["a", "b"]) await cluster.write(id);
  for (const id of ["a", "b"]) {
    const { node } = cluster.member(id);
    const { last } = await node.takeSnapshot();
    node.compactLog(last.index);
    await waitFor(node, ({ compacted }) => compacted.index === last.index, PATIENT);
  }
  cluster.things.clear();
  return cluster;
}

function subscribeToAll(cluster: Cluster): Subscription {
  const { node, store, streams } = cluster.member();
  const all = new Subscription();
  const followed = store === null ? [] : [store.follow("all")];
  for (const stream of [
    node.events,
    node.metrics,
    node.serverMetrics,
    ...streams,
    ...followed,
  ] as Observable<unknown>[])
    all.add(stream.subscribe(cluster.things.note("subscriber", { next: () => undefined })));
  return all;
}

async function whileSubscribed(cluster: Cluster, work: () => Promise<void>): Promise<void> {
  const subscription = subscribeToAll(cluster);
  await work();
  subscription.unsubscribe();
}
