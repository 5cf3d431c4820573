import { firstValueFrom, of } from "rxjs";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { DEFAULT_SERVICE_LIMITS, StoreService } from "../../../lib/remote/member/service.js";
import { requireCoordinationService } from "../../../lib/store/coordination/coordination-service.js";
import { MemoryLink } from "../../../lib/testing/memory-link.js";
import { recorded } from "../../support/recorded.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";

jest.unmock("../../../lib/store/queries/runner.js");

interface State {
  readonly count: number;
}

const UP_MS = 100;
const before = (count: number) => count + 1;

/** Only the follower a is upgraded. Its `up` blocks the clock. */
async function halfway(upMs = UP_MS) {
  const cluster = await RolloutCluster.started({ initial: 0, reducer: before });
  const up = jest.fn((count: number): State => (cluster.clock.block(upMs), { count }));
  const program = {
    initial: { count: 0 },
    reducer: ({ count }: State) => ({ count: count + 1 }),
    version: 1,
    versionOf: () => 0,
    migrations: { 1: { before, up } },
    queries: { all: ({ state }: { state: State }) => state },
  };
  await cluster.dispatch(1);
  await cluster.rollOut(program, ["a"]);
  await cluster.lead("b");
  const store = cluster.store("a");
  const service = new StoreService({
    coordinationService: requireCoordinationService(store.node),
    store,
    limits: DEFAULT_SERVICE_LIMITS,
    onError: (error) => cluster.warnings.push(String(error)),
  });
  let clients = 0;
  const connect = (mayStream: boolean) => {
    const caller = { id: String((clients += 1)).padStart(16, "0"), owner: "x" };
    const link = new MemoryLink("a", { service: () => service, isUp: () => true }, caller, rightsOf("write"));
    const settings = { clock: cluster.clock, random: () => 0.5, hasState: true, version: 0, requestTimeoutMs: 10_000 };
    return cluster.run(openRemoteStore<State, number>([Object.assign(link, { mayStream: of(mayStream) })], settings));
  };
  const write = async (times: number, pauseMs = 0) => {
    for (let left = times; left > 0; left -= 1) {
      await cluster.dispatch(1);
      await cluster.clock.advance(pauseMs);
    }
  };
  const follow = () => (store as unknown as { follow(name: string): typeof store.state }).follow("all");
  return { cluster, store, up, program, connect, write, follow };
}

type Rollout = Awaited<ReturnType<typeof halfway>>;

const WATCHERS = {
  "a subscriber": ({ store }: Rollout) => Promise.resolve(store.state),
  "a followed query": ({ follow }: Rollout) => Promise.resolve(follow()),
  "a client with a stream": async ({ connect }: Rollout) => (await connect(true)).state,
  "a client that polls": async ({ connect }: Rollout) => (await connect(false)).state,
};

afterEach(() => jest.restoreAllMocks());

describe("while a migration with a slow `up` is pending", () => {
  const cases = Object.entries(WATCHERS).map(([name, watch]) => [name, [watch, watch, watch]] as const);
  it.each([...cases, ["all together", Object.values(WATCHERS)] as const])(
    "it takes at most a tenth of the time for %s, which ends with the last state",
    async (_, watchers) => {
      const rollout = await halfway();
      const { cluster, up, write } = rollout;
      const seen = [];
      for (const watch of watchers) {
        seen.push(recorded<unknown>(await watch(rollout)).notes);
        await cluster.settle(330); // polls at the same moment would share an `up` anyway
      }
      await cluster.settle(1_000);
      const [startedAt, runsBefore] = [cluster.clock.now(), up.mock.calls.length];
      await write(200, 50);
      expect(UP_MS * (up.mock.calls.length - runsBefore)).toBeLessThan((cluster.clock.now() - startedAt) / 10);
      await cluster.settle(3_000);
      for (const states of seen) expect([states.length > 4, states.at(-1)]).toEqual([true, { count: 201 }]);
    },
  );

  it("every kind of caller sees its own write", async () => {
    const { cluster, store, connect, follow } = await halfway();
    recorded(store.state);
    recorded(follow());
    const [streaming, polling] = [await connect(true), await connect(false)];
    const query = store.query.bind(store) as unknown as (...args: unknown[]) => Promise<unknown>;
    const looks = [
      () => Promise.resolve(store.state.value),
      () => Promise.resolve(follow().value),
      () => firstValueFrom(store.state),
      () => firstValueFrom(follow()),
      () => store.read(),
      () => query("all"),
      () => query("all", undefined, { consistency: "stale" }),
      () => streaming.read(),
      () => polling.read(),
      () => streaming.query("all"),
    ];
    let count = 1;
    for (const look of looks) {
      await cluster.run(store.dispatch(1));
      await cluster.run(store.dispatch(1));
      expect(await cluster.run(look())).toEqual({ count: (count += 2) });
    }
    for (const client of [streaming, polling, streaming, polling]) {
      await cluster.run(client.dispatch(1, { timeoutMs: client === streaming ? 240 : 1_000 }));
      expect(client.state.value).toEqual({ count: (count += 1) });
    }
  });

  it("a query is not blamed for its time", async () => {
    const { cluster, store, follow, write } = await halfway();
    const events = recorded(store.events).notes;
    recorded(follow());
    await write(3, 2_000);
    expect(follow().value).toEqual({ count: 4 });
    expect(JSON.stringify([events, cluster.warnings])).not.toContain("let it read fewer rows");
  });

  it("a subscriber gets the last state before its store stops", async () => {
    const { cluster, store, write } = await halfway();
    const states: unknown[] = [];
    store.state.subscribe((state) => states.push(state));
    await write(3, 60);
    expect(states.at(-1)).not.toEqual({ count: 4 });
    await cluster.stop("a");
    expect(states.at(-1)).toEqual({ count: 4 });
  });

  it("a subscriber gets the last state if the migration ends its rest", async () => {
    const { cluster, store, up, program, write } = await halfway(0);
    const { notes } = recorded(store.state);
    up.mockImplementationOnce((count) => (cluster.clock.block(2_000), { count }));
    await write(3, 60);
    expect([store.state.value, notes.at(-1)]).toEqual([{ count: 4 }, { count: 2 }]);
    await cluster.rollOut(program, ["c", "b"]);
    await cluster.until(() => store.metrics.value.versions?.agreed.machine === 1);
    expect(notes.at(-1)).toEqual({ count: 4 });
  });
});

it("a subscriber skips no state of a burst of writes because of a cheap `up`", async () => {
  const { cluster, store } = await halfway(0.5);
  const { notes } = recorded(store.state);
  for (let left = 10; left > 0; left -= 1) await cluster.run(store.dispatch(1));
  expect(notes).toHaveLength(11);
});
