import { flood } from "./flood.js";
import type { World } from "./world.js";

export interface Disturbance {
  /** For an ability that the disturbance may hurt: the errors that it may report. All others must not notice it. */
  readonly costs?: Readonly<Record<string, readonly string[]>>;
  /** For how long `connection` may be stale. With 0, it must stay live throughout. Default: no limit. */
  readonly staleMs?: number;
  /** True if the clients pass on the tokens of visitors. */
  readonly hasVisitors?: true;
  /** The row runs once for each of these delays. Default: once. */
  readonly momentsMs?: readonly number[];
  /** Resolves when the disturbance is over. */
  strike(world: World): Promise<void>;
}

const during =
  (ms: number, changes: Partial<World["conditions"]>) =>
  async ({ conditions, cluster }: World): Promise<void> => {
    const before = { ...conditions };
    Object.assign(conditions, changes);
    await cluster.clock.advance(ms);
    Object.assign(conditions, before);
  };

/** A call that is refused fails at once. */
const REFUSED = {
  query: ["AccessError"],
  "stale query": ["AccessError"],
  dispatch: ["AccessError"],
  schedules: ["AccessError"],
};

export const DISTURBANCES = {
  "another member for each request": { staleMs: 0, strike: during(35_000, { isBalanced: true }) },
  "connections that die in silence": {
    async strike({ conditions, cluster: { clock } }) {
      conditions.latencyMs = 300; // so that calls are under way too
      await clock.advance(2_000);
      Object.assign(conditions, { severedAt: clock.now(), latencyMs: 1 });
    },
  },
  "a passing 401": { costs: REFUSED, strike: during(4_000, { status: 401 }) },
  "a passing 403": { costs: REFUSED, strike: during(4_000, { status: 403 }) },
  "a passing 429": { strike: during(3_500, { status: 429 }) },
  "a passing 502": { strike: during(4_000, { status: 502 }) },
  "several users who share the client": {
    hasVisitors: true,
    strike: during(12_000, { isShared: true }),
  },
  "an outage": {
    costs: {
      query: ["TimeoutError"],
      "stale query": ["TimeoutError"],
      dispatch: ["TimeoutError", "ProposalIndeterminateError"],
      locks: ["LockLostError", "TimeoutError"],
      jobs: ["LockLostError", "TimeoutError"],
      schedules: ["LockLostError", "TimeoutError"],
    },
    async strike({ cluster }) {
      for (const id of cluster.ids) cluster.crash(id);
      await cluster.clock.advance(20_000);
      for (const id of cluster.ids) await cluster.start(id);
      await cluster.clock.advance(10_000); // the claims of lost locks last for their TTL
    },
  },
  // The balancer has no health check.
  "a frozen member": {
    momentsMs: [0, 170, 430, 1_150, 2_600],
    async strike(world) {
      const { cluster } = world;
      for (const id of cluster.ids) {
        const resume = cluster.member(id).clock.pause();
        cluster.network.isolate(id);
        await during(12_000, { frozen: id })(world);
        resume();
        cluster.network.heal();
        await cluster.clock.advance(3_000);
      }
    },
  },
  "a slow link": { staleMs: 0, strike: during(20_000, { latencyMs: 400, bytesPerMs: 16 }) },
  "slow commits": {
    async strike({ cluster }) {
      cluster.syncMs = 1_500;
      await cluster.clock.advance(20_000);
      cluster.syncMs = 0;
    },
  },
  // Its first seconds hold up the whole log.
  "an overload": {
    costs: {
      query: ["TimeoutError"],
      dispatch: ["OverloadedError", "ProposalIndeterminateError"],
    },
    strike: (world) => flood(world, 10_000),
  },
  "an overload of writes with a short time limit": { strike: (world) => flood(world, 2_000) },
  "a rolling restart": {
    async strike({ cluster }) {
      for (const id of cluster.ids) {
        cluster.crash(id);
        await cluster.clock.advance(3_000);
        await cluster.start(id);
        await cluster.clock.advance(3_000);
      }
    },
  },
} satisfies Record<string, Disturbance>;
