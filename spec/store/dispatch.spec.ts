import { inspect } from "node:util";
import {
  type Codec,
  type CommandTooLargeError,
  MemoryNetwork,
  MemoryStorage,
  msgpackCodec,
  openReplicated,
  sessionCodec,
} from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";
import { long } from "../support/long.js";
import { ManualClock } from "../support/manual-clock.js";
import { outcomeOf } from "../support/memory-cluster.js";
import { catchWarnings } from "../support/warnings.js";

const TEXT_CODEC = { encode: JSON.stringify, decode: JSON.parse } as unknown as Codec<never>;
const count = (sum: number, _action: unknown): number => sum + 1;

/** The options of node `a` on a clock that the test moves. With more `peers`, it never has a leader. */
function nodeOn(clock: ManualClock, peers: Record<string, string> = { a: "" }) {
  return { id: "a", peers, storage: new MemoryStorage(), transport: new MemoryNetwork({ clock }).transport(), clock };
}

describe("dispatch", () => {
  test("counts the encoded length of its actions against maxPendingBytes", async () => {
    const node = { maxPendingBytes: 100_000 };
    await using cluster = await openTestStores({ ids: ["a"], reducer: count, initial: 0, node });
    const action = Array.from({ length: 5_000 }, (_, at) => at % 100);
    const fitting = Math.floor(node.maxPendingBytes / msgpackCodec().encode(action).length);
    for (let round = 0; round < 2; round += 1) {
      const outcomes = await Promise.allSettled(Array.from({ length: 25 }, () => cluster.member("a").dispatch(action)));
      expect(outcomes.filter(({ status }) => status === "fulfilled")).toHaveLength(fitting);
    }
  });

  test("sets no timer of its own, even if it waits for the session's window", async () => {
    const clock = new ManualClock();
    const store = await openReplicated({ node: nodeOn(clock), reducer: count, initial: 0 });
    await Promise.all([store.dispatch(0), clock.advance(3_000)]);
    const schedule = jest.spyOn(clock, "schedule");
    await Promise.all([...Array.from({ length: 1_500 }, () => store.dispatch(0)), clock.advance(10)]);
    expect(schedule.mock.calls.length).toBeLessThan(20);
  });

  test("keeps the order of actions while the session opens", async () => {
    const reducer = (list: readonly number[], each: number) => [...list, each];
    await using cluster = await openTestStores({ ids: ["a"], reducer, initial: [] });
    const store = cluster.member("a");
    const dispatched: Promise<unknown>[] = [];
    for (let each = 0; each < 300; each += 1) {
      dispatched.push(store.dispatch(each));
      await Promise.resolve();
    }
    await Promise.all(dispatched);
    expect(store.state.value).toEqual([...dispatched.keys()]);
  });

  test("keeps the order of actions while some wait for the session's window", async () => {
    const reducer = (list: readonly number[], each: number) => [...list, each];
    const sessions = { maxResultsPerSession: 8 };
    await using cluster = await openTestStores({ ids: ["a"], reducer, initial: [], sessions });
    const store = cluster.member("a");
    let next = 0;
    const caller = async (): Promise<void> => {
      while (next < 200) await store.dispatch(next++);
    };
    await Promise.all(Array.from({ length: 11 }, caller));
    expect(store.state.value).toEqual([...new Array<unknown>(200).keys()]);
  });

  test("encodes and decodes an action once, even if it waits, and logs what sessionCodec would write", async () => {
    const inner = msgpackCodec<number>();
    const commandCodec = {
      encode: jest.fn((each: number) => inner.encode(each)),
      decode: jest.fn((bytes: Uint8Array) => inner.decode(bytes)),
    };
    const clock = new ManualClock();
    const node = { ...nodeOn(clock), commandCodec };
    const sessions = { maxResultsPerSession: 4 };
    const store = await openReplicated({ node, reducer: count, initial: 0, version: 3, sessions });
    const all = Promise.all(Array.from({ length: 10 }, (_, each) => store.dispatch(each, { timeoutMs: Infinity })));
    await clock.advance(3_000);
    const index = (await all)[9]?.index ?? 0;
    expect([commandCodec.encode.mock.calls.length, commandCodec.decode.mock.calls.length]).toEqual([10, 10]);
    const [entry] = await node.storage.read(index, index, Infinity);
    const logged = sessionCodec(inner).decode(defined(entry).payload);
    expect(logged).toMatchObject({ type: "command", sequence: 10, version: 3, command: 9 });
    expect(sessionCodec(inner).encode(logged)).toEqual(entry?.payload);
  });

  test("retries the action as it was at the call, and applies it once", async () => {
    const reducer = (list: readonly string[], { word }: { word: string }) => [...list, word];
    await using cluster = await openTestStores({ reducer, initial: [] });
    const old = await cluster.leader();
    await old.dispatch({ word: "first" });
    cluster.partition(old.node.id);
    const action = { word: "second" };
    const outcome = outcomeOf(old.dispatch(action, { timeoutMs: 60_000 }));
    action.word = "changed";
    await cluster.advance(5_000);
    cluster.heal();
    await cluster.advance(5_000);
    expect(outcome.state).toBe("resolved");
    for (const { state } of cluster.members) expect(state.value).toEqual(["first", "second"]);
  });

  test("refuses an action that is far too large before it is encoded whole, like the node's `propose`", async () => {
    await using cluster = await openTestStores({
      ids: ["a"],
      reducer: count,
      initial: 0,
      node: { maxCommandBytes: 1 << 20 },
    });
    const store = cluster.member("a");
    const command = new Array<string>(1_000).fill("x".repeat(100_000));
    for (const call of [() => store.dispatch(command), () => store.node.propose({ type: "plain", command })]) {
      const error = (await call().catch((reason: unknown) => reason)) as CommandTooLargeError;
      expect(error).toMatchObject({ name: "CommandTooLargeError", maxCommandBytes: 1 << 20 });
      expect(error.bytes).toBeLessThan(3 << 20);
    }
  });

  test("ends at its own deadline, whether that is before or after the node's requestTimeoutMs", async () => {
    const clock = new ManualClock();
    const node = { ...nodeOn(clock, { a: "", b: "" }), requestTimeoutMs: 1_000 };
    const store = await openReplicated({ node, reducer: count, initial: 0 });
    for (const timeoutMs of [300, 2_500]) {
      const outcome = outcomeOf(store.dispatch(0, { timeoutMs }));
      await clock.advance(timeoutMs - 1);
      expect(outcome.state).toBe("pending");
      await clock.advance(1);
      expect(outcome.error).toMatchObject({ name: "TimeoutError", operation: "dispatch", timeoutMs });
      expect(String(outcome.error)).toContain("no leader");
    }
  });

  test.each(["timeout", "aborted", "stopped"])("advises no session if its outcome is unknown (%s)", async (reason) => {
    await using cluster = await openTestStores({ reducer: count, initial: 0 });
    const store = await cluster.leader();
    await store.dispatch(0);
    cluster.partition(store.node.id);
    const controller = new AbortController();
    const timeoutMs = reason === "timeout" ? 200 : 60_000;
    const outcome = outcomeOf(store.dispatch(0, { timeoutMs, signal: controller.signal }));
    await cluster.advance(100);
    if (reason === "aborted") controller.abort();
    if (reason === "stopped") await cluster.stop(store.node.id);
    await cluster.advance(200);
    expect(outcome.error).toMatchObject({ name: "ProposalIndeterminateError", reason });
    expect(String(outcome.error)).toContain("before you dispatch the action again");
    expect(inspect(outcome.error)).not.toContain("use a session");
  });

  long(test)("names an option of the node if too many actions wait", async () => {
    await using cluster = await openTestStores({ ids: ["a"], reducer: count, initial: 0 });
    const store = cluster.member("a");
    await store.dispatch(0);
    const controller = new AbortController();
    const outcomes = Array.from({ length: 101_001 }, () => outcomeOf(store.dispatch(0, { signal: controller.signal })));
    controller.abort();
    await cluster.advance(10);
    expect(outcomes.at(-1)?.error).toMatchObject({ resource: "maxPendingProposals", limit: 100_000 });
  });
});

describe("a codec that returns text", () => {
  const refusal = { name: "EncodingError", message: expect.stringContaining("returned text") };

  test("is refused for an action, and the node goes on", async () => {
    await using cluster = await openTestStores({
      ids: ["a"],
      reducer: count,
      initial: 0,
      node: { commandCodec: TEXT_CODEC },
    });
    const store = cluster.member("a");
    await expect(store.dispatch({ item: "book" })).rejects.toMatchObject(refusal);
    expect(await store.read()).toBe(0);
  });

  test("is refused by sessionCodec", () => {
    expect(() => sessionCodec(TEXT_CODEC).encode({ type: "plain", command: 1 as never })).toThrow("returned text");
  });

  test("is refused for the state, before it spoils a snapshot", async () => {
    using _warnings = catchWarnings(/RXRAFT_NOT_COMPARED.*returned text/);
    await using cluster = await openTestStores<number, unknown>({
      ids: ["a"],
      reducer: count,
      initial: 0,
      stateCodec: TEXT_CODEC,
    });
    await cluster.member("a").dispatch(0);
    await expect(cluster.member("a").node.takeSnapshot()).rejects.toMatchObject(refusal);
  });
});
