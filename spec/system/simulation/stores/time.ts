import { newSecret } from "../../../../lib/store/coordination/clock-and-random.js";
import type { NodeId } from "../../../../lib/core/entry.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { isRefusal } from "../../../../lib/testing/simulation/clients.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import type { ServerRun } from "../../../../lib/testing/simulation/run.js";
import type { LockInvariants } from "../invariants/locks.js";
import { TimerInvariants, WRONG_CLOCK_MS } from "../invariants/timers.js";
import type { Application } from "./application.js";
import type { ServingMember } from "./link.js";

/** Longer than the silence after which a will fires, on the slowest fair clock. */
const IN_TOUCH_MS = 13_000;
/** The time in which a follower must have done the work of a busy leader, beside that of an election. */
const TAKE_OVER_MS = 3_000;

interface Member extends ServingMember {
  readonly application: Application;
}

/** The part of the `store` workload that is about time: a wrong clock, busy leaders, and what must hold despite them. */
export class Time {
  readonly timers: TimerInvariants;
  readonly #dice: Dice;
  /** The server whose wall clock is wrong at times; null for none. A leader's schedules would run at the wrong time. */
  readonly #wrongId: NodeId | null;

  /** @param until runs until `problem` returns null. */
  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly locks: LockInvariants,
    private readonly until: (problem: () => string | null) => Promise<void>,
  ) {
    const { seed, plan, servers } = cluster;
    this.#dice = new Dice(seed, "time");
    this.#wrongId = plan.hasSchedules !== true && this.#dice.chance(0.7) ? this.#dice.pick(servers).id : null;
    this.timers = new TimerInvariants(cluster, this.#wrongId, locks.areClocksFair);
  }

  begin(): void {
    const { cluster } = this;
    cluster.faults.later(this.#dice.between([0, 1000]), () => {
      const dice = cluster.decisions.next("fault", "time fault");
      if (dice !== null) cluster.betweenTurns(() => this.#inject(dice));
      this.begin();
    });
  }

  /** Call this when the faults have ended, and every store is at rest. */
  async prove(members: readonly Member[], client: Application | null | undefined): Promise<void> {
    if (!this.locks.areClocksFair) return;
    await this.#proveTakeOver(members);
    if (client && this.#dice.chance(0.3)) await this.#proveStaying(client);
  }

  #inject(dice: Dice): void {
    const { cluster } = this;
    const wrong = cluster.servers.find(({ id }) => id === this.#wrongId)?.run;
    const leader = cluster.servers.find(({ isLeading }) => isLeading)?.callable;
    if (wrong && dice.chance(0.5)) this.#setClock(wrong, dice.pick([1, 1, -1, 0]) * WRONG_CLOCK_MS);
    else if (leader) this.#block(leader, dice.between([100, 1500]));
  }

  #setClock({ id, process }: ServerRun, aheadMs: number): void {
    const { cluster } = this;
    cluster.note(`the wall clock of ${id} is ${aheadMs} ms ahead`);
    cluster.count("calls", "a member has a wrong clock");
    process.jumpWallTime(cluster.clock.wallTime() + aheadMs - process.wallTime());
  }

  #block(leader: ServerRun, ms: number): void {
    this.cluster.note(`the application of the leader ${leader.id} is busy for ${ms.toFixed(0)} ms`);
    this.cluster.count("calls", "a leader is busy");
    leader.block(ms);
  }

  async #proveTakeOver(members: readonly Member[]): Promise<void> {
    const { cluster, timers, locks } = this;
    const leader = members.find(({ run }) => run.server.isLeading)?.run;
    const other = members.find(({ run }) => run !== leader);
    if (!leader?.thread || other === undefined) return;
    const claim = { name: "abandoned", id: newSecret(() => this.#dice.between([0, 1])), ttlMs: 1000 };
    const coordinator = other.service.coordinationService.coordinatorOf({ user: "", owner: other.run.id });
    other.run.inApplication(() => {
      other.application.setTimer({ name: "busy", when: 1000, repeats: 0 });
      coordinator.claim(claim, { timeoutMs: 5000, signal: undefined }).catch((error: unknown) => {
        if (!isRefusal(error)) cluster.fail(error);
      });
    });
    await this.until(() => (timers.has("busy", "timer") ? null : "a timer is not set"));
    const limitMs = TAKE_OVER_MS + 2 * cluster.electionTimeoutMs;
    const deadline = cluster.clock.now() + limitMs;
    const isDone = (): boolean => !timers.has("busy", "timer") && !locks.isTaken(claim.name);
    this.#block(leader, 2 * limitMs);
    await cluster.runUntil(() => isDone() || cluster.clock.now() > deadline);
    must(isDone(), "a busy leader delays no timer and no expiry", () => `one of them is ${limitMs - 1000} ms late`);
    cluster.count("checked", "timer and expiry under a busy leader");
    await cluster.runUntil(() => leader.thread?.isFree !== false || !leader.process.isAlive);
  }

  async #proveStaying(client: Application): Promise<void> {
    const { cluster, timers } = this;
    client.setTimer({ name: "in touch", when: "gone", repeats: 0 });
    await this.until(() => (timers.has("in touch", "will") ? null : "a will is not made"));
    const deadline = cluster.clock.now() + IN_TOUCH_MS;
    await cluster.runUntil(() => cluster.clock.now() > deadline);
    must(
      timers.has("in touch", "will"),
      "no will of a client that stays in touch fires",
      () => "one has, without any fault",
    );
    cluster.count("checked", "will of a client that stays in touch");
  }
}
