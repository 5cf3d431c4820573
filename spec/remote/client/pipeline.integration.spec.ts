/** A burst of actions of one user, each with a new token. */
import { pause } from "../../../lib/base/waits.js";
import { AccessError, ProposalIndeterminateError } from "../../../lib/index.js";
import type { Call } from "../../../lib/remote/member/protocol.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { loginOf } from "./disturbances/gateway.js";
import { type Client, World } from "./disturbances/world.js";

const NOTES = Array.from({ length: 60 }, (_, at) => String(at));
const TRIP_MS = 300;

let world: World;
let store: Client;
afterEach(() => world[Symbol.asyncDispose]());

/** Requests overtake each other. */
async function open(host: "process" | "page" = "process", tripMs = TRIP_MS): Promise<void> {
  world = await World.open(host);
  let tokens = 0;
  ({ store } = await world.connect({ state: false, token: () => `ann-t${(tokens += 1)}` }));
  for (const member of world.cluster.running)
    await world.cluster.run<unknown>(member.store.dispatch({ tick: 0 } as never));
  await world.cluster.run(store.dispatch({ tick: 0 }));
  const dice = new Dice(1, "delays");
  world.intercept((_, send) => pause(dice.between([0.8 * tripMs, tripMs]), world.cluster.clock).then(send));
}

const burst = () => Promise.all(NOTES.map((note) => store.dispatch({ note })));
const applied = (): string[] => world.state.notes.map((note) => note.replace("ann: ", ""));

test.each([
  ["to one member", false, 4],
  ["behind a balancer", true, 6],
])("takes a few round trips, in order, %s", async (_, isBalanced, trips) => {
  await open();
  world.conditions.isBalanced = isBalanced;
  await world.cluster.run(burst(), trips * TRIP_MS);
  expect(applied()).toEqual(NOTES);
});

test.each([false, true])("has each action judged by its own token; behind a balancer: %s", async (isBalanced) => {
  await open();
  world.conditions.isBalanced = isBalanced;
  world.allow = (action, login) => login === `ann-${(action as { note: string }).note}` && login !== "ann-20";
  const calls = Promise.allSettled(NOTES.map((note) => store.dispatch({ note }, { token: `ann-${note}` })));
  await world.cluster.clock.advance(TRIP_MS + 10);
  world.conditions.statusFor = { "ann-40": 401 }; // after a member has named its user
  const outcomes = await world.cluster.run(calls);
  expect([outcomes[20], outcomes[40]]).toMatchObject(Array(2).fill({ reason: expect.any(AccessError) as unknown }));
  expect(applied()).toEqual(NOTES.filter((note) => note !== "20" && note !== "40"));
});

test("is not slowed down by each of many refusals behind a balancer", async () => {
  await open("process", 5);
  world.conditions.isBalanced = true;
  world.allow = (action) => Number((action as { note: string }).note) % 2 === 0;
  await world.cluster.run(Promise.allSettled(NOTES.map((note) => store.dispatch({ note }))), 2_000);
  expect(applied()).toEqual(NOTES.filter((_, at) => at % 2 === 0));
});

test("ends in time and in order in a page with six connections", async () => {
  await open("page");
  let free = 6;
  const queued: (() => void)[] = [];
  world.intercept(async (_, send) => {
    if (--free < 0) await new Promise<void>((resolve) => queued.push(resolve));
    return send().finally(() => ((free += 1), queued.shift()?.()));
  });
  const connections: string[] = [];
  store.connection.subscribe((connection) => connections.push(connection));
  await world.cluster.run(burst());
  expect([applied(), connections]).toEqual([NOTES, ["live"]]);
});

describe.each(["crashes", "freezes"])("whose member %s", (fault) => {
  test.each([0.5, 1.5, 2.5])("after %d round trips fails over in order", async (trips) => {
    await open();
    const id = new URL(jest.mocked(fetch).mock.lastCall?.[0] as string).hostname.charAt(0);
    const calls = burst();
    await world.cluster.clock.advance(trips * TRIP_MS);
    if (fault === "crashes") world.cluster.crash(id);
    else world.conditions.frozen = id;
    await world.cluster.run(calls);
    expect(applied()).toEqual(NOTES);
  });
});

test("leaves a returned action in doubt if a 401 stops its next request, since a copy may apply", async () => {
  await open("process", 20);
  for (const { service } of world.cluster.running) {
    const answer = service.answer.bind(service);
    service.answer = async (call, ...rest) => {
      if ((call as Call).type !== "dispatchAfter") return answer(call, ...rest);
      await answer(call, ...rest); // a proxy's copy of the request
      world.conditions.status = 401;
      return { value: null };
    };
  }
  const calls = NOTES.map((note) => store.dispatch({ note }, { timeoutMs: 1_000 }));
  const outcomes = await world.cluster.run(Promise.allSettled(calls));
  const errors = outcomes.flatMap((outcome, at): unknown =>
    outcome.status === "rejected" && applied().includes(String(at)) ? outcome.reason : [],
  );
  expect(errors.length).toBeGreaterThan(0);
  for (const error of errors) expect(error).toBeInstanceOf(ProposalIndeterminateError);
});

describe("with members that return each pipelined action", () => {
  async function openReturning(count: number): Promise<void> {
    await open("process", 20);
    world.conditions.isBalanced = true;
    for (const { service } of world.cluster.running.slice(0, count)) {
      const answer = service.answer.bind(service);
      service.answer = (call, ...rest) =>
        (call as Call).type === "dispatchAfter" ? Promise.resolve({ value: null }) : answer(call, ...rest);
    }
  }

  test.each([1, 3])("goes one by one if there are %i of them", async (count) => {
    await openReturning(count);
    await world.cluster.run(burst());
    expect(applied()).toEqual(NOTES);
  });

  test("succeeds although each token is good for only one request", async () => {
    await openReturning(3);
    world.intercept((init, send) => send().finally(() => (world.conditions.statusFor[loginOf(init)] = 401)));
    await world.cluster.run(burst());
    expect(applied()).toEqual(NOTES);
  });
});
