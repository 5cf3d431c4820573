import { once } from "node:events";
import { rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { firstValueFrom, from, lastValueFrom, map, type Observable, Subject, take, toArray } from "rxjs";
import { MetricsFold } from "../../lib/events/metrics-fold.js";
import {
  type CallOptions,
  type Codec,
  CommandTooLargeError,
  type Committed,
  ConfigError,
  FatalError,
  initialMetrics,
  ofType,
  type OpenNodeOptions,
  openRaftNode,
  openReplicated,
  OverloadedError,
  type RaftEvent,
  type RaftNode,
  recent,
  reduceMetrics,
  StoppedError,
  StorageError,
  TimeoutError,
  waitFor,
} from "../../lib/index.js";
import { settled } from "../../lib/testing/index.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { ListMachine } from "../support/list-machine.js";
import { long } from "../support/long.js";
import { catchWarnings } from "../support/warnings.js";

type ListNode = RaftNode<string, number, string, string[]>;
type Options = Partial<OpenNodeOptions<string, number, string, string[]>>;

/** A list whose methods can be made to wait. */
class HeldMachine extends ListMachine {
  release: () => void = () => undefined;
  private readonly released = new Promise<void>((resolve) => (this.release = resolve));
  private begin: () => void = () => undefined;
  readonly applyHasBegun = new Promise<void>((resolve) => (this.begin = resolve));

  constructor(private readonly held: readonly ("apply" | "query" | "snapshot")[]) {
    super();
  }

  override async apply(batch: readonly Committed<string>[]): Promise<readonly number[]> {
    this.begin();
    if (this.held.includes("apply")) await this.released;
    return super.apply(batch);
  }

  override async query(query: string): Promise<string[]> {
    if (this.held.includes("query")) await this.released;
    return super.query(query);
  }

  override async *snapshot(): AsyncIterable<Uint8Array> {
    if (this.held.includes("snapshot")) await this.released;
    yield* super.snapshot();
  }
}

/** Every call that returns a promise. */
const CALLS = {
  propose: (node, options) => node.propose("x", options),
  proposeBatch: (node, options) => node.proposeBatch(["x"], options),
  read: (node, options) => node.read("all", options),
  changeMembership: (node, options) => node.changeMembership({ voters: ["a"] }, options),
  transferLeadership: (node, options) => node.transferLeadership(null, options),
  found: (node, options) => node.found(options),
  takeSnapshot: (node, options) => node.takeSnapshot(options),
  exportSnapshot: (node, options) => node.exportSnapshot(options),
} satisfies Record<string, (node: ListNode, options: CallOptions) => Promise<unknown>>;

const ORDERS = ["stepDown", "campaign", "pauseElections", "resumeElections"] as const;

const errorOf = (call: Promise<unknown>): Promise<unknown> =>
  call.then(
    (value) => Promise.reject(new Error(`the call has resolved with ${JSON.stringify(value)}`)),
    (error: unknown) => error,
  );

/** Makes every call at once, and expects each to be refused because of the node's state. */
async function expectRefusals(node: ListNode, state: string): Promise<void> {
  const calls = Object.values(CALLS).map((call) => errorOf(call(node, {})));
  calls.push(errorOf(firstValueFrom(node.committed())));
  const refusal = new StoppedError(state);
  for (const order of ORDERS) expect(() => node[order]()).toThrow(refusal);
  expect(() => node.compactLog(1)).toThrow(refusal);
  expect(await Promise.all(calls)).toEqual(calls.map(() => refusal));
}

describe.each([true, false])("a node with isolate: %s", (isolate) => {
  let directory: string;
  let opened: { stop(): Promise<void> }[];
  /** The exceptions of handlers. */
  let unhandled: unknown[];

  beforeEach(() => {
    directory = temporaryDirectory();
    opened = [];
    unhandled = [];
  });
  afterEach(async () => {
    jest.useRealTimers();
    jest.restoreAllMocks();
    using _ = catchWarnings(/RXRAFT_STILL_RUNNING: .*`apply`/); // a `HeldMachine` may never be released
    await Promise.all(opened.map((each) => each.stop()));
    rmSync(directory, { recursive: true });
  });

  /** The long timeouts keep a busy machine from causing elections and timeouts. */
  const settings = () => ({
    id: "a",
    peers: { a: "127.0.0.1:0" },
    dataDir: join(directory, "a"),
    isolate,
    electionTimeoutMinMs: 60_000,
    electionTimeoutMaxMs: 120_000,
    requestTimeoutMs: 600_000,
    drainTimeoutMs: 0,
    snapshotPolicy: null,
    onUnhandledError: (error: unknown) => void unhandled.push(error),
  });

  function open(options: Options = {}, onCreated?: (node: ListNode) => void): Promise<ListNode> {
    return openRaftNode({ ...settings(), stateMachine: new ListMachine(), ...options }, (node) => {
      opened.push(node);
      onCreated?.(node);
    });
  }

  async function leader(options: Options = {}): Promise<ListNode> {
    const node = await open(options);
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    return node;
  }

  it.each([
    ["synchronous", () => new ListMachine()],
    ["asynchronous", () => new HeldMachine([])],
  ])("has a proposal in its metrics and in committed() once it resolves, with a %s machine", async (_, machine) => {
    const events: RaftEvent[] = [];
    const node = await leader({ stateMachine: machine(), reporter: (event: RaftEvent) => void events.push(event) });
    const write = async (name: string): Promise<void> => {
      for (let i = 0; i < 20; i += 1) {
        const { index } = await node.propose(`${name}${i}`);
        const { lastLog, committed, applied } = node.metrics.value;
        expect(Math.min(lastLog.index, committed.index, applied.index)).toBeGreaterThanOrEqual(index);
        expect(await firstValueFrom(node.committed({ from: index }))).toMatchObject({ index, command: `${name}${i}` });
      }
    };
    await Promise.all(["x", "y", "z"].map(write));
    await node.stop();
    const ranges = events.filter((event) => event.type === "EntriesApplied");
    expect(ranges.map(({ from }) => from)).toEqual([1, ...ranges.slice(0, -1).map(({ to }) => to.index + 1)]);
    expect(ranges.at(-1)?.to).toEqual(node.metrics.value.lastLog);
  });

  describe("in each state", () => {
    it("refuses every call while it does not run, and names its state", async () => {
      const refused: Promise<void>[] = [];
      let created: ListNode;
      class Starting extends ListMachine {
        override reset(): void {
          refused.push(expectRefusals(created, "starting"));
        }
      }
      const node = await open({ stateMachine: new Starting() }, (each) => {
        created = each;
        refused.push(expectRefusals(each, "not started"));
      });
      expect(await Promise.all(refused)).toHaveLength(2);
      const stopped = node.stop();
      await expectRefusals(node, "stopping");
      await stopped;
      await expectRefusals(node, "stopped");
    });

    it("starts only once, and stops only once", async () => {
      const node = await open();
      await expect(node.start()).rejects.toThrow("this node is running, and a node starts only once");
      expect(node.stop()).toBe(node.stop());
      await node.stop();
      await expect(node.start()).rejects.toThrow("this node is stopped, and a node starts only once");
    });

    it("can be stopped without being started", async () => {
      const types: string[] = [];
      const opening = open({ reporter: ({ type }) => void types.push(type) }, (node) => void node.stop());
      await expect(opening).rejects.toBeInstanceOf(StoppedError);
      expect(types).toEqual(["NodeStopped"]);
    });

    it("can be stopped while it starts, and releases its directory", async () => {
      let stopped: Promise<void> | undefined;
      const node = await open({}, (created) => queueMicrotask(() => void (stopped = created.stop())));
      await stopped;
      expect(node.metrics.value.runningState).toBe("stopped");
      await expect(leader()).resolves.toBeDefined();
    });

    it("fails with the exception of its state machine, and then refuses every call", async () => {
      const cause = new Error("broken");
      const stateMachine = new ListMachine();
      stateMachine.apply = () => Promise.reject(cause);
      const node = await leader({ stateMachine });
      const streams = [node.events, node.metrics, node.serverMetrics, node.committed()] as Observable<unknown>[];
      const ends = Promise.all(streams.map((stream) => errorOf(lastValueFrom(stream))));
      await expect(node.propose("x")).rejects.toMatchObject({ name: "ProposalIndeterminateError" });
      for (const error of await ends) expect(error instanceof FatalError && error.cause).toBe(cause);
      await expectRefusals(node, "failed");
      expect(node.metrics.getValue()).toMatchObject({ runningState: "failed", leadership: null });
    });

    it("finishes its pending proposals before it stops", async () => {
      const node = await leader({ drainTimeoutMs: 600_000 });
      const batch = node.proposeBatch(["one", "two"]);
      await node.stop();
      expect(await batch).toMatchObject([{ value: 1 }, { value: 2 }]);
    });

    it("ends the calls that are still pending when it stops", async () => {
      const stateMachine = new HeldMachine(["apply", "query"]);
      const node = await leader({ stateMachine });
      const calls = [node.read("all", { consistency: "stale" }), node.propose("x")].map(errorOf);
      await stateMachine.applyHasBegun;
      using warnings = catchWarnings(/RXRAFT_STILL_RUNNING: .*`apply`/);
      await node.stop();
      expect(warnings).toHaveLength(1);
      expect(await Promise.all(calls)).toMatchObject([
        { name: "StoppedError" },
        { name: "ProposalIndeterminateError", reason: "stopped" },
      ]);
    });
  });

  describe("with commands and queries", () => {
    it("applies commands in the order of the calls, and answers queries of each consistency", async () => {
      const node = await leader();
      const calls = [node.propose("one"), node.proposeBatch(["two", "three"]), node.propose("four")];
      const applied = (await Promise.all(calls)).flat();
      expect(applied.map(({ value }) => value)).toEqual([1, 2, 3, 4]);
      expect(applied.map(({ index, value }) => index - value)).toEqual(applied.map(() => 2));
      expect(node.stalenessMs).toBe(Infinity);
      for (const consistency of ["linearizable", "lease", "stale"] as const)
        expect(await node.read("all", { consistency })).toEqual(["one", "two", "three", "four"]);
      expect(node.stalenessMs).toBeGreaterThanOrEqual(0);
      expect(node.stalenessMs).toBeLessThan(Infinity);
    });

    it("returns a result even if it can't be encoded, and the exception of a query as it is", async () => {
      const stateMachine = new ListMachine();
      const error = new RangeError("no such list");
      stateMachine.apply = (batch) => batch.map(() => Symbol.iterator as unknown as number);
      stateMachine.query = () => Promise.reject(error);
      const node = await leader({ stateMachine });
      expect((await node.propose("x")).value).toBe(Symbol.iterator);
      await expect(node.read("all")).rejects.toBe(error);
    });

    it("rejects a batch that is no array", async () => {
      const node = await leader();
      await expect(node.proposeBatch("one" as never)).rejects.toThrow("for a single command, call propose");
    });

    it("applies a command as it was at the time of the call", async () => {
      const node = await leader();
      const command = ["before"];
      const proposal = node.propose(command as never);
      command[0] = "after";
      await proposal;
      expect(await node.read("all")).toEqual([["before"]]);
    });

    it("refuses a command that its codec can't decode, and keeps it out of the log", async () => {
      const commandCodec: Codec<string> = {
        encode: (word) => new TextEncoder().encode(word),
        decode: (bytes) => JSON.parse(new TextDecoder().decode(bytes)) as string,
      };
      const node = await leader({ commandCodec });
      await expect(node.propose("{")).rejects.toThrow("JSON");
      await node.propose('"one"');
      await node.stop();
      expect(await (await leader({ commandCodec })).read("all")).toEqual(["one"]);
    });

    long(it)("refuses a codec's text in place of bytes, and keeps its log readable", async () => {
      const node = await leader({ commandCodec: { encode: JSON.stringify, decode: JSON.parse } as never });
      await expect(node.propose("one")).rejects.toThrow("Uint8Array");
      await node.stop();
      expect(await (await leader()).read("all")).toEqual([]);
    });

    it("emits the committed entries from the given index on, then the new ones, and refuses a compacted index", async () => {
      const node = await leader();
      const live = firstValueFrom(node.committed().pipe(take(3), toArray()));
      await node.proposeBatch(["one", "two"]);
      const { index } = await node.propose("three");
      expect((await live).map(({ command }) => command)).toEqual(["one", "two", "three"]);
      expect(await firstValueFrom(node.committed({ from: index }))).toMatchObject({ index, command: "three" });
      await node.takeSnapshot();
      node.compactLog(index);
      await waitFor(node, ({ compacted }) => compacted.index === index);
      await expect(firstValueFrom(node.committed())).rejects.toBeInstanceOf(StorageError);
      const aborter = new AbortController();
      const cut = firstValueFrom(node.committed({ from: index + 1, signal: aborter.signal }).pipe(toArray()));
      aborter.abort();
      expect(await cut).toEqual([]);
      const following = firstValueFrom(node.committed({ from: index + 1 }).pipe(toArray()));
      await node.stop();
      expect(await following).toEqual([]);
    });

    it("exports a snapshot with every applied command, and closes an unread one when it stops", async () => {
      const node = await leader();
      await node.proposeBatch(["one", "two"]);
      const read = await firstValueFrom(from((await node.exportSnapshot()).chunks).pipe(toArray()));
      expect(Buffer.concat(read).toString()).toBe("one\ntwo");
      const { chunks } = await node.exportSnapshot();
      await node.stop();
      await expect(firstValueFrom(from(chunks))).rejects.toThrow(/readSnapshot.*closed/);
    });
  });

  describe("at its limits", () => {
    it.each<[string, Options, (node: ListNode) => Promise<unknown>]>([
      ["maxPendingProposals", { maxPendingProposals: 2 }, (node) => node.propose("x")],
      ["maxPendingBytes", { maxPendingBytes: 250, maxCommandBytes: 200 }, (node) => node.propose("x".repeat(100))],
      ["maxPendingReads", { maxPendingReads: 2 }, (node) => node.read("all")],
    ])("refuses a call beyond %s until earlier calls have ended", async (resource, options, call) => {
      const node = await leader(options);
      for (let round = 0; round < 2; round += 1) {
        const admitted = Promise.all([call(node), call(node)]);
        const error = await errorOf(call(node));
        expect(error instanceof OverloadedError && error.resource).toBe(resource);
        await admitted;
      }
    });

    it("does not count calls that have timed out", async () => {
      const stateMachine = new HeldMachine(["apply"]);
      const node = await leader({ stateMachine, maxPendingProposals: 1 });
      await expect(node.propose("one", { timeoutMs: 20 })).rejects.toThrow(/time/);
      const next = node.propose("two");
      stateMachine.release();
      await expect(next).resolves.toBeDefined();
    });

    it("refuses a command above maxCommandBytes", async () => {
      const node = await leader({ maxCommandBytes: 100 });
      await expect(node.propose("x".repeat(200))).rejects.toBeInstanceOf(CommandTooLargeError);
      await expect(node.propose("x")).resolves.toMatchObject({ value: 1 });
    });
  });

  describe("with a time limit or a signal", () => {
    const reason = new Error("enough");

    it("rejects every call whose options are wrong or whose signal has aborted, without an effect", async () => {
      const node = await leader();
      for (const call of Object.values(CALLS)) {
        await expect(call(node, { signal: AbortSignal.abort(reason) })).rejects.toBe(reason);
        for (const wrong of [{ timeoutMs: 0 }, { timeout: 5 }, { signal: "stop" }, null])
          await expect(call(node, wrong as CallOptions)).rejects.toBeInstanceOf(ConfigError);
      }
      expect(await node.read("all")).toEqual([]);
    });

    it.each(["propose", "proposeBatch"] as const)("ends %s with an unknown outcome", async (name) => {
      const node = await leader({ stateMachine: new HeldMachine(["apply"]) });
      const aborter = new AbortController();
      const aborted = errorOf(CALLS[name](node, { signal: aborter.signal }));
      await waitFor(node, ({ pendingProposals }) => pendingProposals === 1);
      aborter.abort(reason);
      expect(await aborted).toMatchObject({ name: "ProposalIndeterminateError", reason: "aborted", cause: reason });
      // The limit must outlast the way into the log, or the call would end as one without an effect.
      const late = await errorOf(CALLS[name](node, { timeoutMs: 200 }));
      expect(late).toMatchObject({ name: "ProposalIndeterminateError", reason: "timeout" });
    });

    it.each(["read", "takeSnapshot", "exportSnapshot"] as const)("ends %s, and goes on working", async (name) => {
      const stateMachine = new HeldMachine([name === "read" ? "query" : "snapshot"]);
      const node = await leader({ stateMachine });
      await node.propose("one");
      const aborter = new AbortController();
      const aborted = errorOf(CALLS[name](node, { signal: aborter.signal }));
      const late = await errorOf(CALLS[name](node, { timeoutMs: 30 }));
      expect(late instanceof TimeoutError && late.timeoutMs).toBe(30);
      if (name === "read" && isolate) expect(String(late)).toContain("the state machine's `query` is too slow");
      aborter.abort(reason);
      expect(await aborted).toBe(reason);
      stateMachine.release();
      await expect(CALLS[name](node, {})).resolves.toBeDefined();
    });

    it("ends a change of members that waits for a new voter", async () => {
      const node = await leader();
      const port = await silentPort();
      opened.push(port);
      const change = { voters: ["a", "b"], nodes: { b: port.address } };
      const late = await errorOf(node.changeMembership(change, { timeoutMs: 50 }));
      expect(late).toMatchObject({ name: "MembershipChangeError" });
      const aborter = new AbortController();
      const aborted = errorOf(node.changeMembership(change, { signal: aborter.signal }));
      await node.propose("x");
      aborter.abort(reason);
      expect(await aborted).toBe(reason);
      expect(node.metrics.value.membership.effective.voters).toEqual(["a"]);
    });

    it("answers a call that was made under fake timers, and keeps its time limits afterwards", async () => {
      const node = await leader({ stateMachine: new HeldMachine(["query"]) });
      jest.useFakeTimers();
      const calls = [node.propose("one"), errorOf(node.read("all", { timeoutMs: 30 }))];
      jest.useRealTimers();
      expect(await Promise.all(calls)).toEqual([expect.objectContaining({ value: 1 }), expect.any(TimeoutError)]);
      await expect(node.propose("two")).resolves.toMatchObject({ value: 2 });
      await expect(node.read("all", { timeoutMs: 30 })).rejects.toBeInstanceOf(TimeoutError);
    });
  });

  describe("with listeners", () => {
    it("publishes every event once and in order, after the metrics, which are the fold of the events", async () => {
      const events: RaftEvent[] = [];
      const ahead: number[] = [];
      const node = await open({}, (created) =>
        created.events.subscribe((event) => {
          events.push(event);
          if (created.metrics.value.seq < event.seq) ahead.push(event.seq);
        }),
      );
      await waitFor(node, ({ leadership }) => leadership?.established === true);
      const { index } = await node.propose("one");
      expect(node.metrics.value.committed.index).toBeGreaterThanOrEqual(index);
      await node.read("all");
      await node.takeSnapshot();
      await node.stop();
      expect(events.map(({ seq }) => seq)).toEqual(events.map((_, at) => at + 1));
      expect(ahead).toEqual([]);
      expect(events.at(-1)).toMatchObject({ type: "NodeStopped", reason: "requested", nodeId: "a" });
      expect(events.reduce(reduceMetrics, initialMetrics())).toEqual(node.metrics.getValue());
      expect(await lastValueFrom(node.metrics)).toBe(node.metrics.value);
    });

    it("numbers its events also while nobody listens", async () => {
      const node = await leader();
      await node.propose("one");
      const before = node.metrics.value;
      const events = firstValueFrom(node.events.pipe(toArray()));
      await node.propose("two");
      await node.stop();
      expect((await events).map(({ seq }) => seq)).toEqual((await events).map((_, at) => before.seq + at + 1));
      expect((await events).reduce(reduceMetrics, before)).toEqual(node.metrics.value);
    });

    it("builds no frozen metrics while nobody reads them", async () => {
      const node = await leader();
      const snapshot = jest.spyOn(MetricsFold.prototype, "snapshot");
      for (let i = 0; i < 5; i += 1) await node.propose("x");
      await node.read("all");
      expect(snapshot).not.toHaveBeenCalled();
      expect(Object.isFrozen(node.metrics.value)).toBe(true);
      expect(snapshot).toHaveBeenCalledTimes(1);
    });

    it("completes a Subject that is its reporter, after the first and the last event", async () => {
      const reporter = new Subject<RaftEvent>();
      const events = lastValueFrom(reporter.pipe(toArray()));
      await (await open({ reporter })).stop();
      expect([(await events).at(0)?.seq, (await events).at(-1)?.type]).toEqual([1, "NodeStopped"]);
    });

    it("leaves a Subject that is its reporter open if it fails to start, for the next attempt", async () => {
      const reporter = new Subject<RaftEvent>();
      const ends = lastValueFrom(reporter.pipe(ofType("FatalErrorRaised", "NodeStarted"), toArray()));
      const stateMachine = new ListMachine();
      const cause = new Error("can't reset");
      stateMachine.reset = () => {
        throw cause;
      };
      await expect(open({ reporter, stateMachine })).rejects.toBe(cause);
      await (await open({ reporter })).stop();
      expect((await ends).map(({ type }) => type).slice(-2)).toEqual(["FatalErrorRaised", "NodeStarted"]);
    });

    it("publishes an event about a reporter that throws, and goes on reporting to it", async () => {
      const seen: RaftEvent[] = [];
      const report = (event: RaftEvent): void => {
        seen.push(event);
        if (event.type === "ElectionWon") throw new Error("ouch");
      };
      const node = await leader({ reporter: { report } });
      await node.propose("x");
      await node.stop();
      expect(unhandled).toEqual([new Error("ouch")]);
      expect(seen.map(({ seq }) => seq)).toEqual(seen.map((_, at) => at + 1));
      expect(seen).toContainEqual(expect.objectContaining({ type: "SubscriberFailed", error: "ouch", count: 1 }));
      expect(node.metrics.value.counters.subscriberErrors).toBe(1);
    });

    it("survives handlers that throw on each stream of a store and its node, and reports each once", async () => {
      const store = await openReplicated({
        node: settings(),
        reducer: (sum: number, by: number) => sum + by,
        initial: 0,
      });
      opened.push(store);
      const { node } = store;
      const streams: Record<string, Observable<unknown>> = {
        events: node.events,
        metrics: node.metrics,
        serverMetrics: node.serverMetrics,
        dataMetrics: node.dataMetrics,
        replicationMetrics: node.replicationMetrics,
        committed: node.committed(),
        recent: recent(store, 10),
        state: store.state,
        actions: store.actions(),
      };
      const expected: string[] = [];
      const thrower = (name: string): (() => never) => {
        expected.push(name);
        return () => {
          throw new Error(name);
        };
      };
      for (const [name, stream] of Object.entries(streams)) {
        const later = thrower(`an async handler of ${name}`);
        stream.subscribe(thrower(`a handler of ${name}`));
        const handler: () => unknown = () => Promise.resolve().then(later);
        stream.subscribe(handler);
        stream.pipe(map(String)).subscribe(thrower(`a handler of a pipe of ${name}`));
        stream.pipe(map(thrower(`an operator of ${name}`))).subscribe();
      }
      const actions = firstValueFrom(store.actions().pipe(take(2), toArray()));
      await store.dispatch(1);
      await store.dispatch(2);
      await actions;
      await waitFor(store, ({ counters }) => counters.subscriberErrors >= expected.length);
      await settled();
      expect(await store.read()).toBe(3);
      expect(unhandled.map((error) => (error as Error).message).sort()).toEqual(expected.sort());
    });

    it("publishes the state machine's notices among its events", async () => {
      const notices = new Subject<{ readonly type: "SessionOpened"; readonly session: number }>();
      class Talkative extends ListMachine {
        readonly notices = notices;
        override apply(batch: readonly Committed<string>[]): readonly number[] | Promise<readonly number[]> {
          for (const { index } of batch) notices.next({ type: "SessionOpened", session: index });
          return super.apply(batch);
        }
      }
      const events: RaftEvent[] = [];
      const node = await leader({ stateMachine: new Talkative(), reporter: (event) => void events.push(event) });
      const { index } = await node.propose("x");
      await node.stop();
      expect(events).toContainEqual(expect.objectContaining({ type: "SessionOpened", session: index }));
    });
  });
});

/** Opens a port that accepts connections and never answers. */
async function silentPort(): Promise<{ readonly address: string; stop(): Promise<void> }> {
  const server = createServer((socket) => socket.on("error", () => socket.destroy()).resume());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    stop: () => new Promise((resolve) => server.close(() => resolve())),
  };
}
