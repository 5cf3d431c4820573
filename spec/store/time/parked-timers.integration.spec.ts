import * as fc from "fast-check";
import { ActionRefusedError, type ReducerContext } from "rxraft";
import { FORMAT } from "../../../lib/core/versions.js";
import { TIMER_BYTES } from "../../../lib/store/context.js";
import { parksByEarlierRule } from "../../../lib/store/earlier-bug-rule.js";
import { storeMachine } from "../../../lib/store/reducer/replicated-machine.js";
import { earlierDisks } from "../../support/earlier-members.js";
import { recorded } from "../../support/recorded.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

type Action = readonly [type: "plan" | "will" | "cancel" | "ring", name: string, afterMs?: number];

function right(rung: readonly string[], [type, name, afterMs = 100]: Action, context: ReducerContext<Action>) {
  if (type === "plan") context.at(name, context.now + afterMs, ["ring", name]);
  if (type === "will") context.whenGone(name, ["ring", name]);
  if (type === "cancel") context.cancel(name);
  if (type === "ring" && name.startsWith("refused")) throw new Error("paid already");
  return type === "ring" ? [...rung, name] : rung;
}

let failedAt: number[] = [];
function buggy(rung: readonly string[], action: Action, context: ReducerContext<Action>) {
  if (action[0] !== "ring" || !action[1].startsWith("bug")) return right(rung, action, context);
  context.at("undone", context.now, ["ring", "undone"]);
  failedAt.push(context.now);
  throw new TypeError("a typo");
}

const BUGGY = { reducer: buggy, initial: [], context: true } as unknown as Program;
const corrected = (timers: (action: Action) => unknown = (action) => action): Program => ({
  ...BUGGY,
  reducer: right as never,
  version: 1,
  migrations: { 1: { before: buggy, up: (rung: unknown) => rung, timers } },
});
const problemsOf = (cluster: RolloutCluster): string[][] =>
  cluster.running.map(({ metrics }) => metrics.value.problems.map(({ code }) => code));

beforeEach(() => void (failedAt = []));
afterEach(() => jest.restoreAllMocks());

describe("a reducer's timer whose exception looks like a bug", () => {
  it("waits, holds up no other, and runs with the code of the next migration", async () => {
    const cluster = await RolloutCluster.started(BUGGY);
    const transitions = recorded(cluster.store("b").transitions, ({ timer }) => timer);
    await cluster.dispatch(
      ["plan", "bug 1"],
      ["plan", "refused", 200],
      ["plan", "later", 300],
      ["plan", "bug 2", 5_000],
    );
    await cluster.settle(70_000);
    expect(cluster.states).toEqual([["later"], ["later"], ["later"]]);
    expect(transitions.notes.filter(Boolean)).toEqual(["refused", "later"]);
    expect(cluster.store("b").metrics.value.application).toMatchObject({ timers: 2, timersFired: 2, timersFailed: 1 });
    for (const codes of problemsOf(cluster)) expect(codes).toContain("timerWaits");
    expect(cluster.warnings).toContainEqual(expect.stringMatching(/"bug 1" waits.*\nTypeError: a typo/));

    await cluster.rollOut(corrected());
    await cluster.settle(5_000);
    expect(cluster.states).toEqual(cluster.ids.map(() => ["later", "bug 1", "bug 2"]));
    await cluster.settle(70_000);
    expect(problemsOf(cluster)).toEqual([[], [], []]);
  });

  it("lets a due timer go first, however many retries are overdue", async () => {
    const cluster = await RolloutCluster.started(BUGGY, {}, ["a"]);
    for (let at = 0; at < 20; at += 1) await cluster.dispatch(["plan", `bug ${at}`]);
    await cluster.dispatch(["plan", "later", 30_000]);
    await cluster.settle(5_000);
    await cluster.stop("a");
    await cluster.settle(60_000);
    const reducer = jest.fn(buggy);
    await cluster.start("a", { ...BUGGY, reducer: reducer as never });
    reducer.mockClear();
    await cluster.settle(1_000);
    expect(reducer).toHaveBeenCalledTimes(21);
    expect(reducer.mock.calls[0]?.[1]).toEqual(["ring", "later"]);
  });

  it("is tried again after a pause that doubles from a second to ten minutes", async () => {
    const cluster = await RolloutCluster.started(BUGGY, {}, ["a"]);
    await cluster.dispatch(["plan", "bug"]);
    await cluster.settle(2_300_000);
    const pauses = failedAt.slice(1).map((time, at) => Math.round((time - (failedAt[at] ?? 0)) / 1_000));
    expect(pauses).toEqual([1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
  });

  it.each(["the log", "a snapshot"])("outlasts a crash of all members in %s, as a will does", async (source) => {
    const cluster = await RolloutCluster.started(BUGGY);
    await cluster.dispatch(["plan", "bug of a timer"]);
    await cluster.settle(1_000);
    await cluster.run(cluster.store("c").dispatch(["will", "bug of a will"]));
    await cluster.rollOut(BUGGY, ["c"]);
    await cluster.settle(20_000);
    if (source === "a snapshot") for (const { node } of cluster.running) await cluster.run(node.takeSnapshot());
    for (const id of cluster.ids) cluster.crash(id);
    for (const id of cluster.ids) await cluster.start(id, BUGGY);
    await cluster.replace("b", BUGGY);
    await cluster.settle(65_000);
    expect(problemsOf(cluster)).toEqual(cluster.ids.map(() => ["timerWaits"]));
    await cluster.rollOut(corrected(), ["a", "b"]);
    const origins = recorded(cluster.store("a").transitions, ({ origin }) => origin);
    await cluster.rollOut(corrected(), ["c"]);
    await cluster.settle(5_000);
    expect(cluster.states).toEqual(cluster.ids.map(() => ["bug of a timer", "bug of a will"]));
    expect(origins.notes.slice(-3)).toEqual(["migration", "timer", "will"]);
  });

  it("ends by `cancel`, by a new timer of its name, or by a migration that returns null for it", async () => {
    const cluster = await RolloutCluster.started(BUGGY, {}, ["a"]);
    const names = ["bug cancelled", "bug replaced", "bug dropped", "bug kept"];
    await cluster.dispatch(...names.map((name) => ["plan", name]));
    await cluster.settle();
    await cluster.dispatch(["cancel", "bug cancelled"], ["plan", "bug replaced", 3_600_000]);
    await cluster.rollOut(corrected((action) => (action[1] === "bug dropped" ? null : action)));
    await cluster.settle(70_000);
    expect([cluster.states, problemsOf(cluster)]).toEqual([[["bug kept"]], [[]]]);
    expect(cluster.store("a").metrics.value.application.timers).toBe(1);
  });

  it("keeps its room among the timers", async () => {
    jest.replaceProperty(TIMER_BYTES, "all", 1_000);
    const cluster = await RolloutCluster.started(BUGGY, {}, ["a"]);
    await cluster.dispatch(["plan", "bug"]);
    await cluster.settle();
    await cluster.dispatch(["plan", "second", 3_600_000]);
    await expect(cluster.dispatch(["plan", "third"])).rejects.toThrow(ActionRefusedError);
    await cluster.dispatch(["cancel", "bug"], ["plan", "third"]);
  });

  it("is dropped as before in a cluster of format 6, and waits once `upgrade` has raised the format", async () => {
    const cluster = new RolloutCluster();
    for (const [id, disk] of earlierDisks(cluster.ids, 6, [])) cluster.disks.set(id, disk);
    for (const id of cluster.ids) await cluster.start(id, BUGGY);
    await cluster.dispatch(["plan", "bug before"]);
    await cluster.settle();
    expect(cluster.store("a").metrics.value.versions.agreed.format).toBe(6);
    expect(cluster.warnings).toContainEqual(expect.stringMatching(/was dropped.*rxraft upgrade/));
    expect(await cluster.run(cluster.store("a").node.upgrade())).toMatchObject({ format: FORMAT });
    await cluster.dispatch(["plan", "bug after"]);
    await cluster.settle();
    await cluster.rollOut(corrected());
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => ["bug after"]));
  });
});

test("whatever happens, a member that restores snapshots fires like one that applies every entry, and loses no timer", async () => {
  jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  const name = fc.tuple(fc.constantFrom("bug", "bug", "refused", "fine"), fc.nat(3)).map((parts) => parts.join());
  const step = fc.oneof(
    fc.tuple(fc.constantFrom("plan" as const, "plan" as const, "cancel" as const), name, fc.constantFrom(0, 1_000)),
    fc.record({ limit: fc.integer({ min: 1, max: 4 }), afterMs: fc.constantFrom(0, 1_000), restores: fc.boolean() }),
  );
  let parked = 0;
  const property = fc.property(fc.array(step, { minLength: 20, maxLength: 60 }), async (steps) => {
    const machines = [0, 1].map(() => storeMachine({ reducer: buggy as never, initial: [], context: true }));
    const [steady, restoring] = machines as [(typeof machines)[0], (typeof machines)[0]];
    const owed = new Set<string>();
    let now = 1;
    for (const [at, each] of steps.entries()) {
      const isFiring = "limit" in each;
      if (isFiring) now += each.afterMs;
      const entry = { index: at + 1, term: 1, entryContext: { now, seed: 0, user: "", client: null } };
      const content = isFiring ? { firing: { limit: each.limit, silent: [], parks: true } } : { command: each };
      for (const machine of machines) await machine.apply([{ ...entry, ...content } as never]);
      if (isFiring && each.restores) await restoring.restore(restoring.snapshot());
      if (!isFiring && each[1].startsWith("bug")) owed[each[0] === "plan" ? "add" : "delete"](each[1]);
      expect(restoring.held.timers.view()).toEqual(steady.held.timers.view());
      expect([...owed].filter((each) => steady.held.timers.get(each) === undefined)).toEqual([]);
    }
    parked += Number(steady.held.timers.hasParked);
    for (const { held } of machines) held.timers.unpark();
    expect(restoring.held.timers.view()).toEqual(steady.held.timers.view());
    expect(steady.held.timers.hasParked).toBe(false);
  });
  await fc.assert(property, { numRuns: 50 });
  expect(parked).toBeGreaterThan(0);
});

// Logged entries apply by this table for ever, on every version of Node.js.
describe("the exceptions that park a timer in an entry of format 7", () => {
  class PaymentError extends TypeError {}
  const recurse = (): number => recurse() + 1;
  const thrownBy = (code: () => unknown): unknown => {
    try {
      return code();
    } catch (error) {
      return error;
    }
  };

  it.each<[string, () => unknown]>([
    ["a missing field", () => (undefined as unknown as { email: string }).email],
    ["invalid JSON", () => JSON.parse("{") as unknown],
    ["an invalid URI", () => decodeURIComponent("%")],
    ["a missing variable", () => new ReferenceError("x is not defined")],
    ["endless recursion", recurse],
    ["a division by zero", () => 1n / BigInt(0)],
    ["a fraction as a bigint", () => BigInt(0.5)],
    ["an invalid date", () => new Date(NaN).toISOString()],
    ["a negative count", () => "x".repeat(-1)],
    ["a negative length", () => new Array<number>(-1)],
    ["a negative length of bytes", () => new Uint8Array(-1)],
    ["too long a text", () => "x".repeat(2 ** 30)],
  ])("include %s", (_, code) => expect(parksByEarlierRule(thrownBy(code))).toBe(true));

  it.each([new Error("paid"), new RangeError("too much"), new PaymentError("declined"), "paid", { code: 7 }, null])(
    "exclude %p",
    (thrown) => expect(parksByEarlierRule(thrown)).toBe(false),
  );

  it("include an error whose stack can't be read", () => {
    const error = Object.defineProperty(new TypeError("a typo"), "stack", { get: recurse });
    expect(parksByEarlierRule(error)).toBe(true);
  });
});
