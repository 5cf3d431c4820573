import { Interruption } from "../../../lib/base/call.js";
import type { CallSignal } from "../../../lib/base/ports.js";
import { TransportError } from "../../../lib/index.js";
import { Hedger } from "../../../lib/remote/client/hedger.js";
import type { Answer, Call } from "../../../lib/remote/member/protocol.js";
import { unavailable } from "../../../lib/remote/member/wire-errors.js";
import { ManualClock } from "../../support/manual-clock.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { World } from "./disturbances/world.js";

const ANSWERS = [{ value: 1 }];

describe("a hedged request", () => {
  let clock: ManualClock;
  let hedger: Hedger;
  let sent: { signal: CallSignal; onLife(): void; resolve(answers: Answer[]): void; reject(error: Error): void }[];
  let isAnswered: (position: number) => boolean;
  beforeEach(() => ([hedger, sent, isAnswered] = [new Hedger((clock = new ManualClock())), [], () => false]));

  function send(call: object = { type: "query" }, ended = new Interruption()) {
    const request = (signal: CallSignal, onLife: () => void) =>
      new Promise<Answer[]>(
        (resolve, reject) => isAnswered(sent.push({ signal, onLife, resolve, reject })) && resolve(ANSWERS),
      );
    return outcomeOf(hedger.send([call as Call], request, ended));
  }
  const open = () => sent.flatMap(({ signal }, at) => (signal.aborted ? [] : at));

  test("has one copy at a time beside the original, until its caller gives up", async () => {
    const ended = new Interruption();
    send(undefined, ended);
    await clock.advance(2_200);
    expect(open()).toEqual([0, 3]);
    ended.abort(null);
    await clock.advance(5_000);
    expect([open(), sent.length]).toEqual([[], 4]);
  });

  test.each([0, 1])("leaves the link to the response that begins to arrive, that of request %d", async (position) => {
    const outcome = send();
    await clock.advance(1_300);
    sent[position]?.onLife();
    await clock.advance(5_000);
    sent[position]?.resolve(ANSWERS);
    await clock.settle();
    expect([open(), sent.length, outcome.state]).toEqual([[position], 2, "resolved"]);
  });

  test("outlives copies that fail or meet an overloaded member, but fails with its original", async () => {
    const outcome = send();
    await clock.advance(1_300);
    sent[1]?.reject(new TransportError("of the copy"));
    await clock.advance(400);
    sent[2]?.resolve([{ error: unavailable("overloaded") }]);
    await clock.settle();
    sent[0]?.reject(new TransportError("of the original"));
    await clock.settle();
    expect(String(outcome.error)).toBe("TransportError: of the original");
  });

  test.each(["dispatch", "open", "claim"])(
    "of the type %s has copies only once its outcome is in doubt",
    async (type) => {
      send({ type, isRepeat: false });
      await clock.advance(5_000);
      expect(sent).toHaveLength(1);
      send({ type, isRepeat: true });
      await clock.advance(500);
      expect(sent).toHaveLength(3);
    },
  );

  test("shares a budget with all others, so that a slow cluster gets few copies", async () => {
    for (let i = 0; i < 500; i += 1) send();
    await clock.advance(10_000);
    expect(sent.length - 500).toBe(10 + 8);
  });

  test("finds a healthy member in time, although hundreds of others need copies too", async () => {
    isAnswered = (position) => position % 3 !== 0;
    const outcomes = Array.from({ length: 900 }, () => send());
    await clock.advance(6_000);
    expect(new Set(outcomes.map(({ state }) => state))).toEqual(new Set(["resolved"]));
  });
});

test("a large action succeeds, although a balancer leads it to a frozen member and short requests to others", async () => {
  await using world = await World.open("page");
  const { store } = await world.connect({ state: false });
  await world.cluster.run(store.dispatch({ note: "small" }));
  const pass = jest.mocked(fetch).getMockImplementation() as typeof fetch;
  let [uploads, others] = [0, 0];
  jest.mocked(fetch).mockImplementation((url, init) => {
    const isLost = (init?.body as string).length > 100_000 ? ++uploads <= 3 : ++others % 3 === 0;
    return isLost
      ? new Promise((_, reject) => init?.signal?.addEventListener("abort", () => reject(new Error("aborted"))))
      : pass(url, init);
  });
  await world.cluster.run(store.dispatch({ note: "x".repeat(200_000) }));
  expect([world.state.notes.length, uploads]).toEqual([2, 4]);
});
