import { concatMap, defer, from, Observable, of } from "rxjs";
import {
  ActionRefusedError,
  ConfigError,
  JobError,
  ofType,
  pipeTransitions,
  StoppedError,
  type Transition,
} from "../../../lib/index.js";
import { defined } from "../../support/defined.js";
import { add, describeKinds, numbers, openCluster, Receiver } from "./support.js";

describeKinds("a pipe", (kind, itShared) => {
  it("delivers what `transitions` emits, without states and statements", async () => {
    await using cluster = await openCluster(kind);
    const [receiver, member, emitted] = [new Receiver(), cluster.member("b"), [] as Transition[]];
    const startIndex = await defined((await receiver.pipeAll(cluster, { includeRefusals: true }))[0]).started;
    member.transitions.subscribe((transition) => emitted.push(transition));
    const client = await cluster.connect();
    const { index } = await member.dispatch(["add", "tea"], { user: "ann", key: "once" });
    await member.dispatch(["add", "tea"], { user: "ann", key: "once" });
    await expect(member.dispatch(["refuse", "no ☕"])).rejects.toThrow(ActionRefusedError);
    await client.dispatch(["bequeath", "bye"]);
    await member.dispatch(["later", "xy"]);
    await client.stop();
    await cluster.advance(7_000);

    const [start, ...values] = receiver.values.map(({ key: _, ...others }) => others);
    expect(start).toStrictEqual({ id: `${startIndex}:1`, index: startIndex, origin: "snapshot", reason: "start" });
    expect(values[0]).toMatchObject({ id: `${index}:1`, user: "ann", action: ["add", "tea"] });
    expect(values.map(({ origin }) => origin).join(" ")).toBe("dispatch dispatch dispatch dispatch will timer timer");
    expect(values).toStrictEqual(
      emitted.map(({ before: _before, after: _after, statements: _statements, ...rest }) =>
        kind === "reducer" ? rest : { ...rest, transaction: (rest.action as string[])[0] },
      ),
    );
    expect(emitted.flatMap(({ value }) => value ?? [])).toEqual(kind === "reducer" ? [] : [3, 3, 2, 3, 1, 1]);
    expect(receiver.distinct).toEqual(receiver.all);
  });

  it.each([1, 3])("passes over refused actions by default, in batches of %d", async (maxBatch) => {
    await using cluster = await openCluster(kind, { ids: ["a"] });
    const [member, batches] = [cluster.member("a"), [] as unknown[][]];
    const idle = new Receiver().pipe(member);
    await cluster.advance(100).then(() => idle.stop());
    for (const text of ["no", "no", "no", "tea", "no"])
      await member
        .dispatch([text === "no" ? "refuse" : "add", text])
        .catch((error: unknown) => expect(error).toBeInstanceOf(ActionRefusedError));
    pipeTransitions(member, "hook", (batch) => batches.push(batch.map(({ action }) => action)), { maxBatch });
    await cluster.advance(3_000);
    expect(batches).toEqual([[["add", "tea"]]]);
    expect(member.metrics.value.application?.pipes).toMatchObject([{ backlog: 0, missed: 0 }]);
  });

  it.each(["a", "b", "c"])("gets an action that %s dispatches right after the call", async (id) => {
    await using cluster = await openCluster(kind);
    const receiver = new Receiver();
    await add(cluster.member(id), "opens the session");
    receiver.pipe(cluster.member(id));
    await Promise.all(numbers(3).map((text) => add(cluster.member(id), text)));
    await cluster.advance(500);
    expect(receiver.all).toEqual(["(start)", ...numbers(3)]);
  });

  it("repeats what a holder has delivered but not saved when it is killed between timers that fire together", async () => {
    await using cluster = await openCluster(kind);
    const receiver = new Receiver();
    await receiver.pipeAll(cluster);
    let killed: Promise<void> | undefined;
    receiver.afterAccepting = (id) => {
      if (receiver.all.at(-1) === "x") return new Promise((resolve) => cluster.clock.schedule(10, () => resolve(null)));
      if (receiver.all.at(-1) !== "y" || killed) return;
      // By then, the cursor is saved after x.
      return (killed = new Promise<void>((resolve) => cluster.clock.schedule(1_000, resolve)).then(() =>
        cluster.stop(id),
      ));
    };
    await cluster.member("a").dispatch(["later", "xyz"]);
    await cluster.advance(25_000);
    await killed;
    expect(receiver.all).toEqual(["(start)", "xyz", "x", "y", "y", "z"]);
    expect(receiver.distinct).toEqual(["(start)", "xyz", "x", "y", "z"]);
    expect(new Set(receiver.values.slice(2).map(({ index }) => index)).size).toBe(kind === "reducer" ? 1 : 3);
  });

  it("delivers the timers that were due while all members were down, and that fired before any ran the pipe", async () => {
    await using cluster = await openCluster(kind);
    const receiver = new Receiver();
    await receiver.pipeAll(cluster);
    await cluster.member("a").dispatch(["later", "xyz"]);
    await Promise.all(["a", "b", "c"].map((id) => cluster.stop(id)));
    await cluster.advance(10_000);
    for (const id of "abc") await cluster.restart(id);
    await cluster.advance(15_000);
    expect([receiver.all.includes("x"), cluster.member("a").metrics.value.application?.timers]).toEqual([false, 0]);
    await receiver.pipeAll(cluster);
    await cluster.advance(1_000);
    expect(receiver.distinct).toEqual(["(start)", "xyz", "x", "y", "z"]);
  });

  itShared("pauses for a second after each error of a flaky receiver, because a success resets the pause", async () => {
    await using cluster = await openCluster(kind);
    const [receiver, attempts] = [new Receiver(), [] as number[]];
    receiver.isDown = () => receiver.callers.length % 10 === 0;
    for (const { events } of cluster.members)
      events.pipe(ofType("JobStarted")).subscribe((e) => attempts.push(e.attempt));
    await receiver.pipeAll(cluster);
    await add(cluster.member("a"), ...numbers(100));
    await cluster.advance(13_000);
    expect(receiver.all).toEqual(["(start)", ...numbers(100)]);
    expect([receiver.errors.length, new Set(receiver.callers).size]).toEqual([11, 1]);
    expect(attempts).toEqual([1, ...Array<number>(11).fill(2)]);
  });

  itShared("passes the lock on after three errors if only the holder can't reach the receiver", async () => {
    await using cluster = await openCluster(kind);
    const receiver = new Receiver();
    receiver.isDown = (id) => id === receiver.callers[0];
    await receiver.pipeAll(cluster);
    await add(cluster.member("a"), "tea");
    await cluster.advance(4_000);
    expect(receiver.all).toEqual(["(start)", "tea"]);
    expect(receiver.callers.map((id) => id === receiver.callers[0])).toEqual([true, true, true, false, false]);
  });

  itShared("repeats nothing after a clean stop of the pipe or of its store", async () => {
    await using cluster = await openCluster(kind);
    const receiver = new Receiver();
    const first = receiver.pipe(cluster.member("a"));
    await add(cluster.member("a"), "1");
    await cluster.advance(100);
    await first.stop();
    receiver.pipe(cluster.member("a"));
    await add(cluster.member("a"), "2");
    await cluster.advance(100);
    await cluster.member("a").stop();
    receiver.pipe(await cluster.leader());
    await add(await cluster.leader(), "3");
    await cluster.advance(100);
    expect([receiver.all, receiver.callers.slice(0, 3), receiver.errors]).toEqual([
      ["(start)", "1", "2", "3"],
      ["a", "a", "a"],
      [],
    ]);
  });

  itShared("logs only renewals while it is idle, and its saves are no change of the state", async () => {
    await using cluster = await openCluster(kind);
    const member = await cluster.leader();
    await new Receiver().pipeAll(cluster);
    await cluster.advance(2_000); // the other members' attempts at the migration log probes, which count as changes
    const { index } = await member.dispatch(["add", "tea"]);
    await cluster.advance(2_000);
    const [from, types, measured] = [member.metrics.value.applied.index, [] as string[], jest.fn()];
    member.node.committed({ from: from + 1 }).subscribe(({ command }) => types.push(command.type));
    member.events.pipe(ofType("PipesMeasured")).subscribe(measured);
    await cluster.advance(10_000);
    await Promise.all(cluster.members.map((each) => each.read()));
    expect(types).toEqual(Array<string>(member.metrics.value.applied.index - from).fill("locks"));
    expect([types.length > 0, measured.mock.calls, member.served.shown.value.index]).toEqual([true, [], index]);
  });

  it("fills its batches from a backlog of many segments, which a restart has read from a snapshot", async () => {
    await using cluster = await openCluster(kind);
    for (const pipe of await new Receiver().pipeAll(cluster)) await cluster.advance(100).then(() => pipe.stop());
    await add(cluster.member("a"), ...numbers(25, 10_000));
    await cluster.member("a").node.takeSnapshot();
    const batches: unknown[][] = [];
    pipeTransitions(
      await cluster.restart("a"),
      "hook",
      (batch) => batches.push(batch.map(({ action }) => action?.[1])),
      { maxBatch: 10 },
    );
    await cluster.advance(5_000);
    expect(batches.map(({ length }) => length)).toEqual([10, 10, 5]);
    expect(batches.flat()).toEqual(numbers(25, 10_000));
  });
});

describe("the consumer of a pipe", () => {
  type Work = () => Promise<void>;
  it.each([
    ["a promise", (work: Work) => work()],
    ["an Observable", (work: Work) => from([0, 1]).pipe(concatMap((step) => (step === 0 ? of(0) : work())))],
    ["a promise of an Observable", async (work: Work) => defer(work)],
    [
      "a generator of Observables",
      function* (work: Work) {
        yield defer(work);
      },
    ],
    ["arrays of promises", (work: Work) => [[work()]]],
    [
      "a promise of a generator",
      async (work: Work) =>
        (async function* () {
          yield await work();
        })(),
    ],
    [
      "a generator",
      async function* (work: Work) {
        yield await work();
      },
    ],
  ])("may return %s, whose error repeats the batch", async (_, consume) => {
    await using cluster = await openCluster("reducer");
    const [work, onError] = [jest.fn(async () => undefined).mockRejectedValueOnce(new RangeError("once")), jest.fn()];
    pipeTransitions(cluster.member("a"), "hook", () => consume(work), { onError });
    await cluster.advance(5_000);
    expect([work.mock.calls.length, onError.mock.calls]).toEqual([2, [[new RangeError("once")]]]);
  });

  it("gets an error for a Subscription, and the batch stays", async () => {
    await using cluster = await openCluster("reducer");
    const [receiver, onError] = [new Receiver(), jest.fn()];
    const pipe = pipeTransitions(cluster.member("a"), "hook", (batch) => from(batch).subscribe(), { onError });
    await cluster.advance(500);
    await pipe.stop();
    receiver.pipe(cluster.member("a"));
    await cluster.advance(500);
    expect([onError.mock.calls, receiver.all]).toEqual([[[expect.any(JobError)]], ["(start)"]]);
  });

  it.each(["promise", "Observable"])("gets a batch again whose %s a stop has cut short", async (kind) => {
    await using cluster = await openCluster("reducer");
    const [receiver, ended] = [new Receiver(), jest.fn()];
    const pipe = pipeTransitions(cluster.member("a"), "hook", (_, { signal }) =>
      kind === "promise"
        ? new Promise((resolve) => signal.addEventListener("abort", resolve)).then(ended)
        : new Observable(() => ended),
    );
    await cluster.advance(500);
    await pipe.stop();
    receiver.pipe(cluster.member("b"));
    await cluster.advance(500);
    expect([ended.mock.calls.length, receiver.all]).toEqual([1, ["(start)"]]);
  });

  it("is called ever more rarely while it fails, although the lock passes on", async () => {
    await using cluster = await openCluster("reducer", { ids: ["a"] });
    const receiver = new Receiver();
    const attempts: number[] = [];
    cluster
      .member("a")
      .events.pipe(ofType("JobEnded"))
      .subscribe(({ attempt }) => attempts.push(attempt));
    receiver.isDown = () => true;
    await receiver.pipeAll(cluster);
    await cluster.advance(50_000);
    expect(attempts).toEqual([1, 2, 3, 4, 5, 6, 7]);
    expect(receiver.callers).toHaveLength(7); // after 0, 1, 3, 3, 11, 27 and 27 s
  });
});

describe("pipeTransitions", () => {
  it("names each wrong argument", async () => {
    await using cluster = await openCluster("reducer");
    const [member, consume] = [cluster.member("a"), () => undefined];
    pipeTransitions(member, "taken", consume);
    const wrong: [string, ...unknown[]][] = [
      ["store", await cluster.connect(), "hook", consume],
      ["store", Promise.resolve(member), "hook", consume],
      ["store", member.node, "hook", consume],
      ["name", member, "", consume],
      ["name", member, "x".repeat(201), consume],
      ["name", member, "taken", consume],
      ["consume", member, "hook"],
      ["maxBatch", member, "hook", consume, { maxBatch: 0 }],
      ["maxBacklogBytes", member, "hook", consume, { maxBacklogBytes: Infinity }],
      ["onOverflow", member, "hook", consume, { onOverflow: "dropNewest" }],
      ["includeRefusals", member, "hook", consume, { includeRefusals: "yes" }],
      ["batch", member, "hook", consume, { batch: 2 }],
    ];
    for (const [option, ...args] of wrong) {
      const call = () => Reflect.apply(pipeTransitions, null, args) as unknown;
      expect(call).toThrow(ConfigError);
      expect(call).toThrow(option);
    }
  });

  it("rejects `started` if the pipe or its store stops first", async () => {
    await using cluster = await openCluster("reducer");
    const member = cluster.member("a");
    cluster.partition("a");
    const [first, second] = [new Receiver("first").pipe(member), new Receiver("second").pipe(member)];
    await first.stop();
    await expect(first.started).rejects.toThrow(StoppedError);
    await cluster.stop("a");
    await expect(second.started).rejects.toThrow(StoppedError);
    await expect(new Receiver("late").pipe(member).started).rejects.toThrow(StoppedError);
  });
});
