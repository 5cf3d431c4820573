/** The client's limits on a manual clock. `spec/store/contract/networks.long.spec.ts` has a real slow link. */
import { NEVER, Subject } from "rxjs";
import { Interruption } from "../../../lib/base/call.js";
import { TimeoutError, TransportError } from "../../../lib/base/errors.js";
import { Batcher } from "../../../lib/remote/client/batcher.js";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import type { Call, Link } from "../../../lib/remote/member/protocol.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster } from "../../support/store-cluster.js";

let cluster: StoreCluster;
let calls: Call["type"][];
beforeEach(async () => ([cluster, calls] = [await StoreCluster.started(), []]));

/** The first call of the type `slow` shows life each second for `movingS` seconds, and is answered unless it `stalls`. */
function open(
  slow: Call["type"] | null,
  movingS: number,
  { stalls = false, ...more }: Partial<Link> & { stalls?: boolean } = {},
) {
  const { clock } = cluster;
  const link: Link = {
    name: "slow",
    frames: () => NEVER,
    async call(call, _signal, onLife) {
      calls.push(call.type);
      if (call.type === slow && calls.indexOf(slow) === calls.length - 1) {
        for (let s = 1; s <= movingS; s += 1) clock.schedule(1_000 * s, () => onLife?.());
        await new Promise<void>((resolve) => stalls || clock.schedule(1_000 * movingS, resolve));
      }
      return cluster.member("a").service.answer(call, { id: "i".repeat(16), owner: "x" }, rightsOf("write"));
    },
    ...more,
  };
  const settings = { clock, random: () => 0, hasState: "frames" in more, version: 0, requestTimeoutMs: 10_000 };
  return openRemoteStore<unknown, string>([link], settings);
}

describe.each(["read", "dispatch"] as const)("a %s whose bytes are moving", (type) => {
  const callOn = async (opening: ReturnType<typeof open>) => {
    const store = await cluster.run(opening);
    return outcomeOf<unknown>(type === "read" ? store.read() : store.dispatch("x"));
  };
  const attempts = (): number => calls.filter((each) => each === type).length;

  test("is not cut off by the limit of its attempt", async () => {
    const outcome = await callOn(open(type, 9));
    await cluster.clock.advance(9_100);
    expect([outcome.state, attempts()]).toEqual(["resolved", 1]);
  });

  test("is tried again once they stand still", async () => {
    const outcome = await callOn(open(type, 4, { stalls: true }));
    await cluster.clock.advance(5_900);
    expect(attempts()).toBe(1);
    await cluster.clock.advance(1_200);
    expect([outcome.state, attempts()]).toEqual(["resolved", 2]);
  });

  test("still ends at its own time limit, and says why", async () => {
    const outcome = await callOn(open(type, 60));
    await cluster.clock.advance(10_050);
    expect(String(outcome.error)).toContain("still under way on a slow link; raise timeoutMs");
  });
});

test("a view that is polled may take longer than the limit of silence", async () => {
  const store = await cluster.run(open("read", 7, { frames: () => NEVER }));
  expect([store.state.value, calls]).toEqual([[], ["read"]]);
});

test("a dispatch fetches no view while a frame is arriving, and connect says that one is", async () => {
  const frames = new Subject<Uint8Array | null>();
  const trickle = async (seconds: number): Promise<void> => {
    for (let s = 0; s < seconds; s += 1) await (frames.next(null), cluster.clock.advance(1_000));
  };
  const tooSlow = outcomeOf(open(null, 0, { frames: () => frames }));
  await trickle(11);
  expect(String(tooSlow.error)).toMatch(/^TimeoutError: connect .* still under way on a slow link/);

  const opening = open(null, 0, { frames: () => frames });
  frames.next(msgpackCodec().encode({ type: "view", index: 0, view: [] }));
  const dispatched = outcomeOf((await opening).dispatch("x"));
  await trickle(8);
  frames.next(msgpackCodec().encode({ type: "view", index: 99, view: ["x"] }));
  await cluster.clock.settle();
  expect([dispatched.state, calls]).toEqual(["resolved", ["open", "dispatch"]]);
});

test("calls that wait behind a batch share its life, but not its failure", async () => {
  const requests: { onLife: () => void; answer: (answers: never) => void }[] = [];
  const batcher = new Batcher(
    1,
    (_calls, _signal, onLife) => new Promise((answer) => requests.push({ onLife, answer })),
  );
  const add = async () => {
    const onLife = jest.fn();
    void batcher.add({ type: "hello", timeoutMs: 1 }, new Interruption(), onLife);
    await cluster.clock.settle();
    return onLife;
  };
  const answer = async (position: number, value: object): Promise<void> => {
    requests[position]?.answer([value] as never);
    await cluster.clock.settle();
    await cluster.clock.settle();
  };
  const [, second] = [await add(), await add()];
  requests[0]?.onLife();
  await answer(0, { value: null });
  const third = await add();
  await answer(1, { error: {} });
  expect([second.mock.calls.length, third.mock.calls.length]).toEqual([2, 0]);
});

test("a dispatch whose time is up opens no further session while it waits for its timer", async () => {
  let blockedMs = 0;
  const clock = {
    now: () => cluster.clock.now() + blockedMs,
    wallTime: () => cluster.clock.wallTime(),
    schedule: (ms: number, callback: () => void) => cluster.clock.schedule(ms, callback),
    yield: (callback: () => void) => cluster.clock.yield(callback),
  };
  const link: Link = {
    name: "refusing",
    frames: () => NEVER,
    async call(call) {
      if (call.type === "open") calls.push(call.type);
      // It gives in at last, so that a client that keeps trying fails this test, and doesn't hang it.
      if (call.type !== "open" || calls.length > 5)
        return cluster.member("a").service.answer(call, { id: "i".repeat(16), owner: "x" }, rightsOf("write"));
      blockedMs = 1_000;
      throw new TransportError("ECONNREFUSED");
    },
  };
  const settings = { clock, random: () => 0, hasState: false, version: 0, requestTimeoutMs: 10_000 };
  const store = await cluster.run(openRemoteStore<unknown, string>([link], settings));
  await expect(cluster.run(store.dispatch("x", { timeoutMs: 1_000 }))).rejects.toThrow(TimeoutError);
  expect(calls).toEqual(["open"]);
});
