/** What the table's rules don't say. `table.long.spec.ts` has all rows. */
import { of, switchMap } from "rxjs";
import {
  AccessError,
  ofType,
  OutdatedError,
  ProposalIndeterminateError,
  type RemoteStore,
} from "../../../../lib/index.js";
import { outcomeOf } from "../../../support/memory-cluster.js";
import { recorded } from "../../../support/recorded.js";
import { ROWS_BYTES, World } from "./world.js";

let world: World;
const advance = (ms: number): Promise<void> => world.cluster.clock.advance(ms);
beforeEach(async () => (world = await World.open("page")));
afterEach(() => world[Symbol.asyncDispose]());

test("behind a balancer, each new query is answered at once, and 20 of them cost less than half the view", async () => {
  const { store, gateway } = await world.connect({});
  const before = gateway.bytes;
  for (let argument = 0; argument < 20; argument += 1) {
    const answers = store.follow("sight", argument);
    const subscription = answers.subscribe();
    await advance(150);
    expect(answers.value).toMatchObject({ argument });
    subscription.unsubscribe();
  }
  expect(gateway.bytes - before).toBeLessThan(ROWS_BYTES / 2);
});

test.each(["a", "b", "c"])("behind a balancer, a query that only %s has so far is followed", async (id) => {
  for (const { store } of world.cluster.running.filter((member) => member.id !== id))
    jest.spyOn(store.served.queries, "require").mockImplementation(() => {
      throw new OutdatedError(0, 1, null, "the query");
    });
  const { store } = await world.connect({ state: false });
  const { notes } = recorded(store.follow("sight"));
  await advance(1_000);
  expect(notes).toEqual([expect.objectContaining({ user: "ann" })]);
});

test("a query that no member has ends with an error, while the store stays live", async () => {
  const { store } = await world.connect({});
  const [connection, answers] = [recorded(store.connection), recorded(store.follow("typo"))];
  await advance(1_000);
  expect([connection.notes, answers.notes]).toEqual([["live"], [expect.stringMatching(/^error: .*typo/)]]);
});

test("a store that follows only while it is live stays stale without a majority, and returns by itself", async () => {
  const { store } = await world.connect({ state: false });
  const { notes } = recorded(store.connection);
  store.connection.pipe(switchMap((now) => (now === "live" ? store.follow("sight") : of(null)))).subscribe();
  await advance(100);
  for (const id of ["a", "b"]) world.cluster.crash(id);
  await advance(20_000);
  expect(notes).toEqual(["live", "stale"]);
  await world.cluster.start("a");
  await advance(8_000);
  expect(notes).toEqual(["live", "stale", "live"]);
});

describe("after another user's login", () => {
  test.each([
    ["that has reached no member", true, 429, AccessError],
    ["that may have reached a member", true, 502, ProposalIndeterminateError],
    ["that has waited for a session", false, 502, AccessError],
  ])("an action %s is not retried as the new user's", async (_, hasSession, status, kind) => {
    const { store } = await world.connect({ state: false, ...(hasSession && { presence: "here" }) });
    world.conditions.status = status;
    const dispatched = outcomeOf(store.dispatch({ note: "ann's secret" }));
    await advance(100);
    Object.assign(world.conditions, { status: null, user: "bob" });
    await advance(2_000);
    expect([dispatched.error, world.state.notes]).toEqual([expect.any(kind), []]);
    expect(String(dispatched.error)).toContain("another user has logged in");
  });

  test.each([
    ["its session", []],
    ["an earlier action", ["ann: earlier"]],
  ])("an action that has waited for the commit of %s is not sent as the new user's", async (_, notes) => {
    const { store } = await world.connect({ state: false, ...(notes.length > 0 && { presence: "here" }) });
    world.cluster.syncMs = 500;
    if (notes.length > 0) void store.dispatch({ note: "earlier" });
    await advance(50);
    const dispatched = outcomeOf(store.dispatch({ note: "ann's secret" }));
    await advance(50);
    world.conditions.user = "bob";
    world.cluster.syncMs = 0;
    await advance(2_000);
    expect([dispatched.error, world.state.notes]).toEqual([expect.any(AccessError), notes]);
  });

  test("a lock is lost, a wait for one ends, and the next claim is refused", async () => {
    const { store } = await world.connect({ state: false });
    const lock = await world.cluster.run(store.lock("door"));
    const waiting = outcomeOf(store.lock("door"));
    await advance(100);
    world.conditions.user = "bob";
    const next = outcomeOf(store.lock("window"));
    await advance(4_000);
    expect(String(lock.signal.reason)).toMatch(/^LockLostError.*another user has logged in/);
    expect([waiting.error, next.error]).toEqual([expect.any(AccessError), expect.any(AccessError)]);
    expect(world.holderOf("window")).toBeUndefined();
  });

  test("presence ends, is reported once, and is never that of the new user", async () => {
    const errors = lossesOf((await world.connect({ presence: "here" })).store);
    world.conditions.user = "bob";
    await advance(30_000);
    expect([world.state.online, errors]).toEqual([[], [expect.stringMatching(/^AccessError/)]]);
  });

  test("stop() still fires the wills at once", async () => {
    const { store } = await world.connect({ presence: "here" });
    world.conditions.user = "bob";
    await world.cluster.run(store.stop());
    await advance(300);
    expect(world.state.online).toEqual([]);
  });
});

test.each([
  [401, false],
  [403, false],
  [429, true],
])("presence that status %d has ended is reported once, and returns", async (status, state) => {
  const errors = lossesOf((await world.connect({ state, presence: "here" })).store);
  world.conditions.status = status;
  await advance(14_000);
  expect([world.state.online, errors]).toEqual([[], [expect.stringContaining(String(status))]]);
  world.conditions.status = null;
  await advance(3_500);
  expect([world.state.online, errors.length]).toEqual([["ann"], 1]);
});

test("a page that is left is gone at once, although its function `token` no longer answers", async () => {
  const defaultView = new EventTarget();
  const token = jest.fn(() => Promise.resolve("ticket"));
  Object.assign(globalThis, { document: Object.assign(new EventTarget(), { defaultView }) });
  await world.connect({ presence: "here", token }).finally(() => Reflect.deleteProperty(globalThis, "document"));
  token.mockReturnValue(new Promise(() => undefined));
  defaultView.dispatchEvent(new Event("pagehide"));
  await advance(300);
  expect(world.state).toMatchObject({ online: [], departures: 1 });
});

describe("while a commit takes 2.5 s", () => {
  test.each(["the leader", "a follower", "a client"])("an action of %s resolves, and is logged once", async (who) => {
    const { cluster } = world;
    const leader = await cluster.leader();
    const { store } =
      who === "a client"
        ? await world.connect({ state: false })
        : who === "a follower"
          ? await cluster.follower()
          : leader;
    await cluster.run<unknown>(store.dispatch({ note: "quick" } as never));
    await advance(100);
    const types: string[] = [];
    const from = leader.store.metrics.value.lastLog.index + 1;
    leader.store.node.committed({ from }).subscribe(({ command }) => types.push(command.type));
    cluster.syncMs = 2_500;
    await cluster.run<unknown>(store.dispatch({ note: "slow" } as never), 3_000);
    cluster.syncMs = 0;
    await advance(3_000);
    expect(types.filter((type) => type === "command")).toHaveLength(1);
  });
});

/** Collects the `error` of each `PresenceLost`. */
function lossesOf({ events }: Pick<RemoteStore, "events">): (string | null)[] {
  const errors: (string | null)[] = [];
  events.pipe(ofType("PresenceLost")).subscribe(({ error }) => errors.push(error));
  return errors;
}
