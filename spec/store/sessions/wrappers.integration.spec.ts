import {
  type Codec,
  msgpackCodec,
  openSession,
  sessionCodec,
  type SessionMachine,
  withSessions,
} from "../../../lib/index.js";
import { ListMachine } from "../../support/list-machine.js";
import { MemoryCluster, type NodeRun, outcomeOf } from "../../support/memory-cluster.js";
import type { WordCommand, WordResult } from "../../support/session-entries.js";
import { StoreCluster } from "../../support/store-cluster.js";

type Machine = SessionMachine<string, number, string, string[]>;
type See = (command: WordCommand) => WordCommand;

const sessions = (list: ListMachine): Machine =>
  withSessions(list, { resultCodec: msgpackCodec<number>(), sessionTimeoutMs: 3_000 });

function seeing(inner: Machine, see: See): Machine["apply"] {
  const apply = inner.apply.bind(inner);
  return (batch) => apply(batch.map((entry) => ({ ...entry, command: see(entry.command) })));
}

/** Each way in which an application's code can get between the node and `withSessions`. */
const ONLOOKERS: Record<string, (see: See) => { wrap?: (inner: Machine) => object; codec?: Codec<WordCommand> }> = {
  "a wrapper of the machine": (see) => ({
    wrap: (inner) => ({
      notices: inner.notices,
      prepare: (command: WordCommand) => inner.prepare(see(command)),
      apply: seeing(inner, see),
      snapshot: () => inner.snapshot(),
      restore: (chunks: AsyncIterable<Uint8Array>) => inner.restore(chunks),
      reset: () => inner.reset(),
    }),
  }),
  "a replaced apply": (see) => ({ wrap: (inner) => Object.assign(inner, { apply: seeing(inner, see) }) }),
  "a codec of its own": (see) => ({
    codec: {
      encode: (command) => Buffer.from(JSON.stringify(see(command))),
      decode: (bytes) => see(JSON.parse(Buffer.from(bytes).toString()) as WordCommand),
    },
  }),
  "a replaced decode": (see) => {
    const inner = sessionCodec(msgpackCodec<string>());
    return { codec: { ...inner, decode: (bytes) => see(inner.decode(bytes)) } };
  },
};

async function started({ wrap = (inner) => inner, codec }: ReturnType<(typeof ONLOOKERS)[string]> = {}) {
  const cluster = new MemoryCluster<WordCommand, WordResult>({
    isFounded: false,
    wrap: (list) => wrap(sessions(list)) as Machine,
    settings: codec === undefined ? {} : { commandCodec: codec },
  });
  for (const id of cluster.ids) await cluster.start(id);
  const leader = await cluster.leader();
  expect(leader.node.metrics.value.versions?.agreed.format).toBeGreaterThanOrEqual(2);
  return { cluster, leader };
}

/** One client proposes a word and stays. Another opens a session, and goes away. */
async function useSessions(cluster: MemoryCluster<WordCommand, WordResult>, run: NodeRun<WordCommand, WordResult>) {
  const { node, clock } = run;
  const stays = outcomeOf(openSession(node, { clock }).then((session) => session.propose("word")));
  const gone = outcomeOf(node.propose({ type: "openSession", wallTime: clock.wallTime() }));
  await cluster.advance(8_000);
  expect(stays).toMatchObject({ value: { value: 1 } });
  for (const id of cluster.ids)
    expect(cluster.eventsOf(id, "SessionExpired", "SessionClosed")).toMatchObject([
      { type: "SessionExpired", session: gone.value?.index, reason: "idle" },
    ]);
}

const typesOf = (commands: WordCommand[]): string[] => [...new Set(commands.map(({ type }) => type))].sort();

describe.each(Object.entries(ONLOOKERS))("%s", (_, onlooker) => {
  test("meets neither a command nor a stamp that it has not asked for, and idle sessions still expire", async () => {
    const seen: WordCommand[] = [];
    const { cluster, leader } = await started(onlooker((command) => (seen.push(command), command)));
    await useSessions(cluster, leader);
    expect(typesOf(seen)).toEqual(["command", "keepAlive", "openSession"]);
    expect(seen.filter((command) => "format" in command)).toEqual([]);
  });

  test("meets only session commands if an earlier release has stamped the log", async () => {
    const seen: WordCommand[] = [];
    const { cluster, leader } = await started(onlooker((command) => (seen.push(command), command)));
    outcomeOf(leader.node.propose({ type: "keepAlive", session: 0, ackedThrough: 0, wallTime: 0, format: 2 }));
    await useSessions(cluster, leader);
    expect(typesOf(seen)).toEqual(["closeSession", "command", "keepAlive", "openSession"]);
  });

  test("still applies the expiries that an earlier release has logged", async () => {
    const { cluster, leader } = await started(onlooker((command) => command));
    const opened = outcomeOf(leader.node.propose({ type: "openSession", wallTime: 0, format: 2 }));
    await cluster.advance(100);
    const session = opened.value?.index;
    outcomeOf(leader.node.propose({ type: "expire", format: 2, sessions: [[session, session]] } as never));
    await cluster.advance(100);
    expect(cluster.eventsOf(leader.id, "SessionExpired")).toMatchObject([{ session }]);
  });
});

test.each([
  ["the default codec", {}],
  ["sessionCodec", { codec: sessionCodec(msgpackCodec<string>()) }],
])("with %s and no wrapper, a session outlasts an outage", async (_, parts) => {
  const { cluster, leader } = await started(parts);
  const session = outcomeOf(openSession(leader.node, { clock: leader.clock }));
  await cluster.advance(100);
  for (const id of cluster.ids) cluster.network.isolate(id);
  await cluster.advance(10_000);
  cluster.network.heal();
  const proposal = outcomeOf(Promise.resolve(session.value?.propose("word")));
  await cluster.advance(5_000);
  expect(proposal).toMatchObject({ value: { value: 1 } });
});

describe("committed()", () => {
  test("shows the commands of sessions with their format, and no expiries", async () => {
    const { cluster, leader } = await started();
    const seen: WordCommand[] = [];
    leader.node.committed().subscribe(({ command }) => seen.push(command));
    await useSessions(cluster, leader);
    expect(typesOf(seen)).toEqual(["command", "keepAlive", "openSession"]);
    expect(JSON.parse(JSON.stringify(seen[0]))).toMatchObject({ type: "openSession", format: 2 });
  });

  test("gives another machine with sessions the same words, even across an outage", async () => {
    const { cluster, leader } = await started();
    const copy = new ListMachine();
    const mirror = sessions(copy);
    leader.node.committed().subscribe((entry) => void mirror.apply([entry]));
    const session = outcomeOf(openSession(leader.node, { clock: leader.clock }));
    await cluster.advance(100);
    leader.clock.wallOffsetMs = 60_000;
    outcomeOf(Promise.resolve(session.value?.propose("word")));
    await cluster.advance(100);
    expect([leader.machine.words, copy.words]).toEqual([["word"], ["word"]]);
  });

  test("gives another machine with sessions a keyed action once, and no new kind of command", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.leader();
    const [copy, seen] = [new ListMachine(), [] as WordCommand[]];
    const mirror = seeing(sessions(copy), (command) => (seen.push(command), command));
    store.node.committed().subscribe((entry) => void mirror([entry]));
    await cluster.run(Promise.all(["a", "b"].map((id) => cluster.member(id).store.dispatch("word", { key: "same" }))));
    await cluster.clock.settle();
    expect(seen.filter(({ type }) => type === "command")).toMatchObject([{ format: 6 }, { format: 6 }]);
    expect(typesOf(seen)).toEqual(["command", "openSession"]);
    expect(copy.words).toEqual(["word"]);
  });

  test("of a store's node has locks and terms only from when the program uses them", async () => {
    const cluster = await StoreCluster.started({ sessions: { sessionTimeoutMs: 3_000 } });
    const { store, clock } = await cluster.leader();
    const seen: object[] = [];
    store.node.committed().subscribe(({ command }) => seen.push(command));
    await cluster.run(store.dispatch("word"));
    await cluster.run(store.node.propose({ type: "openSession", wallTime: clock.wallTime() }));
    await cluster.clock.advance(8_000);
    expect(store.metrics.value.counters.sessionsExpired).toBe(1);
    expect(JSON.stringify(seen)).not.toMatch(/terms|expire|locks/);
    await cluster.run(store.dispatch("fenced", { lock: await cluster.run(store.lock("door")) }));
    await cluster.clock.settle();
    expect(JSON.stringify(seen)).toMatch(/"type":"locks".*"terms"/);
  });
});
