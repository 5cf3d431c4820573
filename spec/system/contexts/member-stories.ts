import { rmSync } from "node:fs";
import { finalize, map, NEVER, type Observable, shareReplay, switchMap, timer } from "rxjs";
import {
  bufferEvents,
  createRaftNode,
  MemoryNetwork,
  MemoryStorage,
  MemoryTransport,
  msgpackCodec,
  onSchedule,
  openRaftNode,
  pipeTransitions,
  type RaftNode,
  recent,
  type ReducerContext,
  waitFor,
  whileHolding,
  whileLeader,
} from "../../../lib/index.js";
import { openTestDatabases, openTestStores } from "../../../lib/testing/index.js";
import { eventually } from "../../support/eventually.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { reservePorts } from "../../support/ports.js";
import { NAMES, type Visitors } from "./visitors.js";

export function subscribeToAll(visitors: Visitors, streams: Record<string, Observable<unknown>>) {
  return visitors.each((name) =>
    Object.entries(streams).map(([label, stream]) => {
      const note = () => visitors.note(`a subscriber of ${label}`, name);
      return stream.pipe(map(note)).subscribe({ next: note, complete: note });
    }),
  );
}

export async function plainNodes(visitors: Visitors) {
  const machine = () =>
    Object.assign(visitors.watching("apply, snapshot and reset", new ListMachine(), ["apply", "snapshot", "reset"]), {
      query: (name: string) => (visitors.note("the query of a state machine", name), []),
    });
  const use = async (node: RaftNode<string, number, string, string[]>) => {
    await waitFor(node, ({ leadership }) => leadership !== null);
    await subscribeToAll(visitors, { events: node.events, metrics: node.metrics, committed: node.committed() });
    await visitors.each((name) => node.propose(name));
    await visitors.each((name) => node.read(name));
    await visitors.each(() => node.takeSnapshot());
  };
  const common = { id: "a", reporter: () => visitors.note("reporter") };

  await using inMemory = createRaftNode({
    ...common,
    peers: { a: "" },
    stateMachine: machine(),
    storage: visitors.watching("a storage", new MemoryStorage(), ["open", "append", "close"]),
    transport: visitors.watching("a transport", new MemoryNetwork().transport(), ["start", "stop"]),
  });
  await inMemory.start();
  await use(inMemory);

  const [dataDir, [port]] = [temporaryDirectory(), await reservePorts(1)];
  using _directory = { [Symbol.dispose]: () => rmSync(dataDir, { recursive: true }) };
  await using threaded = await openRaftNode({
    ...common,
    peers: { a: `127.0.0.1:${port}` },
    stateMachine: machine(),
    dataDir,
  });
  await use(threaded);
}

export async function reducers(visitors: Visitors) {
  const codec = msgpackCodec<string>();
  const reducer = (count: number, action: string, { at, now }: ReducerContext<string>) => {
    visitors.note(action === "due" ? "the reducer, for a timer" : "the reducer");
    if (action === "ann") at("soon", now + 100, "due");
    if (action === "bob") at("late", now + 1e9, "due");
    return count + 1;
  };
  const stateCodec = { ...msgpackCodec<number>() };
  const { send } = MemoryTransport.prototype;
  using _send = { [Symbol.dispose]: () => void (MemoryTransport.prototype.send = send) };
  visitors.watching("a transport", MemoryTransport.prototype, ["send"]);
  await using cluster = await openTestStores({
    context: true,
    reducer,
    initial: 0,
    result: () => (visitors.note("result"), 0),
    comparable: (data) => (visitors.note("comparable"), { data }),
    stateCodec,
    versionOf: (action) => (visitors.note("versionOf", action), 0),
    queries: {
      once: (_, name: string) => visitors.note("a query", name),
      followed: ({ state }) => (visitors.note("a followed query"), state),
    },
    node: {
      reporter: () => visitors.note("reporter"),
      onUnhandledError: (error) => visitors.note("onUnhandledError", (error as Error).message),
      commandCodec: {
        encode: (action) => (visitors.note("commandCodec", action), codec.encode(action)),
        decode: (bytes) => (visitors.note("commandCodec", codec.decode(bytes)), codec.decode(bytes)),
      },
    },
  });
  visitors.watching("stateCodec", stateCodec, ["encode", "decode"]);
  const leader = await cluster.leader();
  const store = cluster.members.find((member) => member !== leader) ?? leader;
  const { state, connection, transitions } = store;
  await subscribeToAll(visitors, {
    state,
    connection,
    transitions,
    actions: store.actions(),
    follow: store.follow("followed"),
    recent: recent(store, 10),
    "a shared pipe": state.pipe(shareReplay(1)).pipe(switchMap(() => state)),
  });
  await visitors.each((name) => {
    const consume = () => (visitors.note("the consumer of bufferEvents", name), []);
    transitions.pipe(bufferEvents(consume, { capacity: 100, onOverflow: "error" })).subscribe();
    transitions.subscribe(() => {
      throw new Error(name);
    });
  });
  const { seq } = store.metrics.value;
  await visitors.each((name) =>
    Promise.all([
      waitFor(store, (metrics) => (visitors.note("the predicate of waitFor", name), metrics.seq > seq)),
      store.dispatch(name),
    ]),
  );
  await visitors.each((name) => store.query("once", name));
  await subscribeToAll(visitors, { actions: store.actions({ from: 1 }) });
  await visitors.each(() => store.node.takeSnapshot());

  cluster.partition(leader.node.id); // the first attempts get lost
  await Promise.all([visitors.each((name) => store.dispatch(name)), cluster.advance(5_000)]);
  cluster.heal();

  const migration = {
    before: reducer,
    stateCodec: msgpackCodec<number>(),
    up: (count: number) => (visitors.note("up of a migration"), count),
    timers: (action: string) => (visitors.note("timers of a migration"), action),
  };
  for (const id of ["a", "b", "c"]) {
    const upgraded = await cluster.restart(id, {
      version: 1,
      migrations: { 1: migration },
      stateCodec: msgpackCodec<number>(),
    });
    await cluster.caughtUp();
    if (id !== "c") await visitors.each((name) => upgraded.dispatch(name).then(() => upgraded.read()));
  }
  await cluster.advance(5_000);
}

export async function databases(visitors: Visitors) {
  const migrations = ["CREATE TABLE notes (author TEXT)"];
  await using cluster = await openTestDatabases({
    migrations,
    transactions: {
      add({ sql, at, now }, name: string) {
        visitors.note("a transaction", name);
        at(name, now + (name === "ann" ? 1e9 : 0), ["due"]);
        return sql`INSERT INTO notes VALUES (${name})`;
      },
      due: () => visitors.note("the transaction of a timer"),
    },
    queries: {
      once: (_, name: string) => visitors.note("a query", name),
      followed: ({ sql }) => (visitors.note("a followed query"), sql`SELECT * FROM notes`),
    },
  });
  cluster.network.setFaults({ delayMs: [5, 5] }); // so that writers conflict
  const db = cluster.member("a");
  await subscribeToAll(visitors, { follow: db.follow("followed") });
  await visitors.each((name) => db.live(() => visitors.note("the function of db.live", name)).subscribe());
  await visitors.each(async (name) => {
    for (let round = 0; round < 3; round += 1) await Promise.all(cluster.members.map((each) => each.run("add", name)));
  });
  // Those writers conflict only by chance. These calls lose their entries while b writes, so each must run again.
  await cluster.advance(1_000);
  const earlierRuns = visitors.count("a transaction");
  cluster.partition("a");
  const lost = visitors.each((name) => db.run("add", name));
  await cluster.advance(3_000);
  await visitors.as("ann", () => cluster.member("b").run("add", "ann"));
  cluster.heal();
  await Promise.all([lost, cluster.advance(3_000)]);
  expect(visitors.count("a transaction") - earlierRuns).toBeGreaterThan(2 * NAMES.length);
  await visitors.each((name) => db.query("once", name));
  await visitors.each((name) => db.read(() => visitors.note("the function of db.read", name)));
  await cluster.advance(1_000);
  const timerMigrations = { 2: (action: unknown[]) => (visitors.note("timerMigrations"), action) };
  const upgraded = await cluster.restart("a", { migrations: [...migrations, ""], timerMigrations });
  await Promise.all([visitors.each(() => upgraded.migrate(2)), cluster.advance(5_000)]);
}

export async function jobs(visitors: Visitors) {
  await using cluster = await openTestStores({ reducer: (count: number, _name: string) => count + 1, initial: 0 });
  const leader = await cluster.leader();
  const store = cluster.members.find((member) => member !== leader) ?? leader;
  await subscribeToAll(visitors, { "a job": whileLeader(store, () => timer(0)) });
  await subscribeToAll(visitors, { "a job": whileLeader(store, () => Promise.resolve()) });
  await visitors.each(async (name) => {
    const note = (label: string) => () => visitors.note(label, name);
    const options = { clock: cluster.clock, onError: note("onError of a job") };
    const failing = (label: string) => () => (visitors.note(label, name), Promise.reject(new Error("again")));
    const ending = ({ signal }: { signal: AbortSignal }) => {
      signal.addEventListener("abort", note("the end of a job"));
      return note("the end of a job");
    };
    whileLeader(store, failing("the job of whileLeader"), options);
    whileLeader(store, ending);
    whileLeader(store, () => NEVER.pipe(finalize(note("the end of a job")))).subscribe();
    whileHolding(store, `failing ${name}`, failing("the job of whileHolding"), options);
    whileHolding(store, `ending ${name}`, ending);
    onSchedule(store, "* * * * * *", note("the job of onSchedule"), { name, ...options });
    (await store.lock(name)).signal.addEventListener("abort", note("a listener of a lock's signal"));
    await pipeTransitions(store, name, note("the consumer of a pipe")).started;
  });
  await leader.node.transferLeadership(store.node.id);
  await visitors.each((name) => store.dispatch(name));
  await cluster.advance(3_000);
  await eventually(() => visitors.hasRunForAll("the consumer of a pipe"));
}
