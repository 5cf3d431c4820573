/**
 * Every ability of a client meets a disturbance, each in a client of its own. The same rules hold in each cell: `live` is
 * true; the ability recovers by itself; what is lost is reported; the traffic stays in proportion; no call acts or
 * is answered with another caller's credentials.
 */
import { outcomeOf } from "../../../support/memory-cluster.js";
import { ABILITIES, type Ability } from "./abilities.js";
import type { Disturbance } from "./disturbances.js";
import { CALLS_OF_VISIT, visit } from "./visitors.js";
import { ROWS_BYTES, World } from "./world.js";

/** A stream's first renewal then falls into the disturbance. */
const CALM_MS = 13_000;
const RECOVERY_MS = 15_000;
/** A store is stale after this much silence. */
const SILENCE_MS = 5_000;
/** A live store may lag by that silence, after a member's own wait for a leader. */
const MAX_LAG_MS = 10_000;
/** The request of a small action. Their number has a limit of its own. */
const CALL_BYTES = 400;
/** Downloading the rows again every 25 s would exceed this. */
const BYTES_PER_SECOND = ROWS_BYTES / 25;
/** To each URL: for the store itself, and for each call while that waits. */
const REQUESTS_PER_SECOND = 4;
/** A visitor's call may also find its user, and open a session. */
const REQUESTS_PER_CALL = 3;

export function describeRow(
  name: string,
  disturbance: Disturbance,
  { host, hasState, delayMs }: { host: "process" | "page"; hasState: boolean; delayMs: number },
): void {
  // The only empty cell: without `state`, there is no state to follow.
  const abilities = Object.entries(ABILITIES).filter(([ability]) => hasState || ability !== "state");

  describe(`after ${name}, a ${host} ${hasState ? "with" : "without"} state`, () => {
    let world: World;
    const checks: (() => void)[] = [];
    beforeAll(async () => {
      world = await World.open(host);
      const ticks = keepTicking(world);
      for (const [own, ability] of abilities)
        checks.push(await startCell({ world, ticks, name: own, ability, hasState, disturbance }));
      await world.cluster.clock.advance(CALM_MS + delayMs);
      await disturbance.strike(world);
      await world.cluster.clock.advance(RECOVERY_MS);
    });
    afterAll(() => world[Symbol.asyncDispose]());

    test.each(abilities.map(([own], at) => [own, at] as const))("keeps the rules with %s", (_, at) => {
      expect(world.cluster.errors).toEqual([]);
      expect(world.warnings).toEqual([]);
      (checks[at] as () => void)();
    });
  });
}

interface Cell {
  readonly world: World;
  /** When each tick was committed. */
  readonly ticks: ReadonlyMap<number, number>;
  readonly ability: Ability;
  readonly hasState: boolean;
  readonly name: string;
  readonly disturbance: Disturbance;
}

/** Connects a client, and watches it. Returns the function that checks the rules. */
async function startCell({ world, ticks, ability, hasState, name, disturbance }: Cell): Promise<() => void> {
  const { staleMs = Infinity, hasVisitors } = disturbance;
  const costs = disturbance.costs?.[name];
  const { clock } = world.cluster;
  const errors: Error[] = [];
  const lies = new Set<string>();
  const report = (error: unknown): void => void errors.push(error as Error);
  const { store, gateway } = await world.connect({
    state: hasState,
    onUnhandledError: report,
    ...ability.options,
  });
  if (hasState) store.state.subscribe({ error: report });
  let waitedMs = 0;
  const every = (ms: number, work: () => Promise<unknown>): void =>
    repeatedly(world, ms, () => {
      const calledAt = clock.now();
      void work()
        .catch(report)
        .then(() => (waitedMs += clock.now() - calledAt));
    });
  const { shown = hasState ? () => store.state.value : undefined, check } = ability.use({
    store,
    world,
    report,
    every,
  });
  let visits = 0;
  const receive = async (user: string): Promise<void> => {
    const users = await visit(store, world, user, `${name} ${(visits += 1)}`);
    if (users.some((each) => each !== user)) lies.add(`the calls of ${user} are those of ${users.join()}`);
  };
  every(3_000, async () => {
    if (!world.conditions.isShared) return;
    await Promise.all(["bob", "cy", "di"].map(receive));
  });
  let staleAt = Infinity;
  store.connection.subscribe((connection) => {
    if (connection === "live" && clock.now() - gateway.arrivedAt > 100) lies.add("it turns live, but nothing has come");
    if (connection === "stale") staleAt = Math.min(staleAt, clock.now());
    if (clock.now() - staleAt >= staleMs) lies.add("it is stale without need");
  });
  await clock.advance(100);
  const before = { at: clock.now(), bytes: gateway.bytes };
  repeatedly(world, 500, () => {
    const sight = shown?.();
    if (sight === undefined || store.connection.value !== "live") return;
    if (clock.now() - gateway.arrivedAt > SILENCE_MS) lies.add("it is live in silence");
    if ([...ticks].some(([tick, at]) => tick > sight.tick && clock.now() - at > MAX_LAG_MS))
      lies.add("it is live with an old value");
  });
  return () => {
    const seconds = (clock.now() - before.at) / 1_000;
    expect([store.connection.value, ...lies]).toEqual(["live"]);
    expect(errors.filter(({ name }) => costs?.includes(name) !== true).map(String)).toEqual([]);
    check({ errors: errors.map(({ name }) => name) });
    expect(visits > 0).toBe(hasVisitors === true);
    expect(gateway.requestsOfVisitors).toBeLessThanOrEqual(REQUESTS_PER_CALL * CALLS_OF_VISIT * visits);
    expect(gateway.requests / world.hosts.length / (seconds + waitedMs / 1_000)).toBeLessThan(REQUESTS_PER_SECOND);
    expect((gateway.bytes - before.bytes - CALL_BYTES * gateway.requests) / seconds).toBeLessThan(BYTES_PER_SECOND);
  };
}

/** Changes every view and answer once a second. */
function keepTicking(world: World): ReadonlyMap<number, number> {
  const { cluster, conditions } = world;
  const ticks = new Map<number, number>();
  repeatedly(world, 1_000, () => {
    const tick = cluster.clock.now();
    const member = cluster.running.find(({ id }) => id !== conditions.frozen);
    if (member) outcomeOf(member.store.dispatch({ tick } as never).then(() => ticks.set(tick, cluster.clock.now())));
  });
  return ticks;
}

function repeatedly(world: World, ms: number, work: () => void): void {
  world.cluster.clock.schedule(ms, () => {
    repeatedly(world, ms, work);
    work();
  });
}
