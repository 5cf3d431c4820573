import { NEVER } from "rxjs";
import { pause } from "../../../lib/base/waits.js";
import { AccessError, EncodingError, OutdatedError, TimeoutError } from "../../../lib/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { connect } from "../../../lib/remote/client/index.js";
import { queryBatcher } from "../../../lib/remote/client/query-batcher.js";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import type { Answer, Call, Link } from "../../../lib/remote/member/protocol.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { questionOf } from "../../../lib/store/queries/question.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { listen } from "../../support/served-store.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";

const CALLER = { id: "i".repeat(16), owner: "x" };
const STALE = { consistency: "stale" } as const;
const GRANT = { user: "ann", allow: true, queries: (name: string) => name !== "hidden" };
const QUERIES = {
  count: ({ state }: { state: Words }) => state.length,
  echo: (_: unknown, value: unknown) => value,
  padding: (_: unknown, length: number) => "x".repeat(length),
  costly: () => (cluster.clock.block(15), "done"),
  broken: () => JSON.parse("{") as unknown,
  hidden: () => 1,
};

let cluster: StoreCluster;
/** The answers to each request with queries. */
let responses: (readonly Answer[])[];
/** What the balancer does with the next request. */
let balancer: { member: string; answersOnlyFirst: boolean; delayMs?: number };
const closings: (() => unknown)[] = [];
afterEach(() => closings.splice(0).forEach((close) => close()));

const upTo = (length: number) => Array.from({ length }, (_, i) => i);

function open() {
  const { clock } = cluster;
  const service = () => cluster.member(balancer.member).service;
  const send = async (calls: readonly Call[]) => {
    const answers = await service().answerQueries(
      balancer.answersOnlyFirst ? calls.slice(0, 1) : calls,
      CALLER,
      rightsOf(GRANT),
    );
    responses.push(answers);
    if (balancer.delayMs !== undefined) await pause(balancer.delayMs, clock);
    return calls.map((_, i) => answers[i] ?? { value: null });
  };
  const query = queryBatcher(send, clock);
  const link: Link = {
    name: "balancer",
    frames: () => NEVER,
    call: (call, signal, onLife) =>
      call.type === "query" ? query(call, signal, onLife) : service().answer(call, CALLER, rightsOf(GRANT)),
  };
  const settings = { clock, random: () => 0, hasState: false, version: 0, requestTimeoutMs: 10_000 };
  return cluster.run(openRemoteStore<Words, string>([link], settings));
}

describe("the queries of a remote store", () => {
  let store: Awaited<ReturnType<typeof open>>;
  beforeEach(async () => {
    cluster = await StoreCluster.started({ queries: QUERIES });
    [responses, balancer] = [[], { member: (await cluster.follower()).id, answersOnlyFirst: false }];
    store = await open();
  });

  it("travel together, and share one read", async () => {
    const read = jest.spyOn(cluster.member(balancer.member).store.served, "read");
    expect(await cluster.run(Promise.all(upTo(100).map((i) => store.query("echo", i))))).toEqual(upTo(100));
    expect([responses.length, read.mock.calls.length]).toEqual([1, 1]);
  });

  it("share no read that has begun before they were called", async () => {
    const member = cluster.member(balancer.member).store;
    const leader = (await cluster.leader()).store;
    let endRead = (): void => undefined;
    jest
      .spyOn(member.served, "read")
      .mockImplementationOnce(() => new Promise((resolve) => (endRead = () => resolve([]))));
    const early = store.query("count");
    await cluster.clock.settle();
    cluster.network.isolate(balancer.member);
    await cluster.run(leader.dispatch("word"));
    const late = store.query("count");
    await cluster.clock.settle();
    endRead();
    expect(await early).toBe(0);
    cluster.network.heal();
    expect(await cluster.run(late)).toBe(1);
  });

  it("each have their own right and their own error", async () => {
    const queries = [["count"], ["hidden"], ["broken"], ["nothing"], ["padding", 5 << 20], ["echo", 7]] as const;
    const outcomes = await cluster.run(
      Promise.all(
        queries.map(([name, value]) =>
          store.query(name, value).catch((error: unknown) => (error as Error).constructor),
        ),
      ),
    );
    expect(outcomes).toEqual([0, AccessError, EncodingError, OutdatedError, EncodingError, 7]);
  });

  it("are checked one by one, and take no other kind of call along", async () => {
    const count = { type: "query", timeoutMs: 1_000, ...questionOf("count", null) };
    const calls = [
      { ...count, minIndex: -1 },
      { ...count, maxStalenessMs: "1" },
      { ...count, type: "read" },
      null,
      count,
    ];
    const answers = await cluster.run(cluster.member("a").service.answerQueries(calls, CALLER, rightsOf("write")));
    expect(answers.map((answer) => "error" in answer && answer.error.name)).toEqual([
      ...upTo(4).map(() => "EncodingError"),
      false,
    ]);
  });

  it("each keep their own time limit and signal", async () => {
    const leader = await cluster.leader();
    cluster.network.isolate(leader.id);
    const controller = new AbortController();
    const options = [{ timeoutMs: 30 }, { signal: controller.signal }, {}];
    const queries = options.map((each) => store.query("count", undefined, each));
    const [hasty, aborted] = queries.map((query) => outcomeOf(query));
    await cluster.clock.advance(10);
    controller.abort("no need");
    await cluster.clock.advance(25);
    expect([hasty?.error, aborted?.error]).toEqual([expect.any(TimeoutError), "no need"]);
    expect(await cluster.run(Promise.all(queries.slice(2)))).toEqual([0]);
    expect(responses[0]).toHaveLength(3);
  });

  it.each([
    ["large", "padding", 100_000, 3],
    ["slow", "costly", undefined, 2],
  ])("are answered a few at a time if they are %s", async (_, name, argument, most) => {
    const answers = await cluster.run(Promise.all(upTo(40).map(() => store.query(name, argument))));
    expect(new Set(answers)).toEqual(new Set([name === "costly" ? "done" : "x".repeat(100_000)]));
    const counts = responses.map((each) => each.filter((answer) => "value" in answer && answer.value !== null).length);
    expect(Math.max(...counts)).toBe(most);
  });

  it("run side by side if each answer fills a response", async () => {
    balancer.delayMs = 150;
    const answers = await cluster.run(Promise.all(upTo(24).map(() => store.query("padding", 270_000))), 2 * 150 + 50);
    expect([answers.length, responses.length]).toEqual([24, 24]);
  });

  it("travel alone to a member that answers only the first, and together again to the next member", async () => {
    const burst = () => cluster.run(Promise.all(upTo(5).map((i) => store.query("echo", i))));
    balancer.answersOnlyFirst = true;
    expect(await burst()).toEqual(upTo(5));
    balancer.answersOnlyFirst = false;
    expect(await burst()).toEqual(upTo(5));
    expect(responses.map(({ length }) => length)).toEqual([1, 1, 1, 1, 1, 5]);
  });

  it("need no leader if they are stale, and don't wait for those that do", async () => {
    await cluster.run(store.dispatch("word"));
    cluster.network.isolate(balancer.member);
    await cluster.clock.advance(5_000);
    const waiting = [{}, { ...STALE, maxStalenessMs: 1_000 }].map((each) =>
      outcomeOf(store.query("count", null, each)),
    );
    expect(await cluster.run(store.query("count", null, STALE), 0)).toBe(1);
    await cluster.clock.advance(11_000);
    expect(waiting.map(({ error }) => error)).toEqual([expect.any(TimeoutError), expect.any(TimeoutError)]);
  });

  it("see the store's own action although they are stale, and reach a member that lacks it", async () => {
    const behind = balancer.member;
    cluster.network.isolate(behind);
    balancer.member = (await cluster.leader()).id;
    await cluster.run(store.dispatch("word"));
    balancer.member = behind;
    expect(await cluster.run((await open()).query("count", null, STALE))).toBe(0);
    const own = store.query("count", null, STALE);
    await cluster.clock.advance(100);
    cluster.network.heal();
    expect(await cluster.run(own)).toBe(1);
  });

  it("wait for a replaced member if they are stale, but need the store's own action or a recent state", async () => {
    const { member } = balancer;
    const other = await open();
    await cluster.run(store.dispatch("word"));
    cluster.wipe(member);
    cluster.network.isolate(member);
    await cluster.start(member);
    expect(await cluster.run(other.query("count", null, STALE))).toBe(0);
    const answers = [
      store.query("count", null, STALE),
      other.query("count", null, { ...STALE, maxStalenessMs: 60_000 }),
    ];
    await cluster.clock.advance(100);
    cluster.network.heal();
    expect(await cluster.run(Promise.all(answers))).toEqual([1, 1]);
  });
});

it.each([
  ["short", "echo", 1, 2],
  ["long", "語".repeat(256), 500, 9],
  ["the longest", "echo", 16_000, 67],
])(
  "over HTTP, 200 concurrent queries of one user with %s arguments need few requests",
  async (_, name, length, most) => {
    const queries = { [name]: QUERIES.echo };
    await using members = await openTestStores({ ids: ["a"], reducer: () => 0, initial: 0, queries });
    const authorize = jest.fn(() => GRANT);
    const { url } = await listen(storeHandler(await members.leader(), { authorize }), (close) => closings.push(close));
    await using store = await connect(url, { state: false });
    authorize.mockClear();
    const texts = upTo(200).map((i) => String(i).padEnd(length));
    expect(await Promise.all(texts.map((text) => store.query(name, text)))).toEqual(texts);
    expect(authorize.mock.calls.length).toBeLessThanOrEqual(most);
  },
);
