import { isStamped } from "../../../../lib/store/coordination/stamps.js";
import { nextRetry, type Retry } from "../../../../lib/store/coordination/timer-table.js";
import type { LogIndex, NodeId } from "../../../../lib/core/entry.js";
import type { LoggedCommand, LoggedResult } from "../../../../lib/store/sessions/session-command.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import type { TaggedCommand } from "../../../../lib/testing/simulation/machines.js";
import { textOf } from "../../../../lib/testing/invariants/clients.js";
import { FAIR_CLOCK_RATES } from "../../../../lib/testing/simulation/plan.js";
import { hasBug, type ListAction, REFUSAL, type Ring } from "../stores/lists.js";

/** What a server's reducer has got for one entry. */
export interface Reduction {
  readonly now: number;
  /** That of the reducer. */
  readonly version: number;
  readonly rings: readonly Ring[];
}

interface Pending {
  readonly ring: Ring;
  /** Infinity for a will. */
  readonly time: number;
  readonly client: LogIndex | null;
  readonly retry?: Retry | undefined;
}

/** No right clock of a simulation is off by this much. */
export const WRONG_CLOCK_MS = 8 * 3_600_000;
/** A client is promised this much silence after an entry of its session, on a member's clock. */
const SILENCE_MS = 9_000;
const ONCE = "a timer fires once, unless it is refused on purpose or cancelled";
const IN_TOUCH = "no will of a client that stays in touch fires";

/** Follows the timers and wills in the log, and compares them with what the reducers get. */
export class TimerInvariants {
  /** By name, in the order of setting. */
  readonly #pending = new Map<string, Pending>();
  readonly #reductions = new Map<LogIndex, Reduction>();
  /** The entry that has used each session last, and when the first server applied it. */
  readonly #uses = new Map<LogIndex, { readonly index: LogIndex; readonly at: number }>();
  /** The sessions that may end at any moment: those that are closed, and those of members, which may be evicted. */
  readonly #mayEnd = new Set<LogIndex>();
  /** The entry that has ended each session. */
  readonly #endedAt = new Map<LogIndex, LogIndex>();
  #now = 0;

  /** @param wrongId the server whose wall clock may be wrong. */
  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly wrongId: NodeId | null,
    private readonly areClocksFair: boolean,
  ) {}

  /** The name of a timer or will that has not been tried; null if there is none. */
  get someName(): string | null {
    return [...this.#pending.values()].find(({ retry }) => retry === undefined)?.ring.name ?? null;
  }

  get parkedNames(): string[] {
    return [...this.#pending].flatMap(([name, { retry }]) => (retry === undefined ? [] : name));
  }

  migrated(): void {
    for (const pending of this.#retriesUpTo(Infinity)) {
      this.#pending.delete(pending.ring.name);
      this.#pending.set(pending.ring.name, { ...pending, retry: undefined });
      this.cluster.count("checked", "parked timer in a migration");
    }
  }

  /** True for a timer that has not fired, and for a will whose client has not been found gone. */
  has(name: string, kind: "timer" | "will"): boolean {
    const time = this.#pending.get(name)?.time;
    return time !== undefined && (time === Infinity) === (kind === "will");
  }

  /** Call this whenever a server has passed an entry to its reducer. */
  reduced(id: NodeId, index: LogIndex, reduction: Reduction): void {
    const agreed = this.#reductions.get(index) ?? reduction;
    this.#reductions.set(index, agreed);
    must(
      textOf(agreed) === textOf(reduction),
      "timers fire alike on all members",
      () => `at ${index}, the reducer of ${id} gets ${textOf(reduction)}, that of another server ${textOf(agreed)}`,
    );
  }

  /** Call this when a server has ended a session. It may come before `applied` for earlier entries of the batch. */
  sessionEnded(session: LogIndex, index: LogIndex): void {
    this.#endedAt.set(session, index);
  }

  /** Call this when the first server has applied an entry. @param action what it has passed to the reducer. */
  applied(
    index: LogIndex,
    command: LoggedCommand<unknown>,
    result: LoggedResult<unknown>,
    action: TaggedCommand | null,
  ): void {
    if (isStamped(command)) this.#stamped(index, command.clusterTime);
    const reduction = this.#reductions.get(index);
    must(
      reduction === undefined || reduction.now === this.#now,
      "`now` is the greatest stamp so far",
      () => `the reducer gets ${String(reduction?.now)} at ${index}, not ${this.#now}`,
    );
    this.#noteSessions(index, command, result);
    if (command.type === "fire") {
      for (const [session, activeIndex] of command.silent ?? []) this.#silent(index, session, activeIndex);
      this.#fired(index, command.limit, reduction?.rings ?? [], reduction?.version ?? 0);
    }
    const { type, timer } = (action?.command ?? {}) as Partial<ListAction>;
    if (timer === undefined || type === "refuse" || command.type !== "command") return;
    this.#pending.delete(timer.name);
    if (timer.when === "never") return;
    const [time, client] = timer.when === "gone" ? [Infinity, command.session] : [this.#now + timer.when, null];
    this.#pending.set(timer.name, { ring: { ...timer, type: "ring", setBy: action?.id ?? 0 }, time, client });
  }

  #stamped(index: LogIndex, time: number): void {
    const { cluster, wrongId } = this;
    this.#now = Math.max(this.#now, time);
    const aheadMs = time - cluster.clock.wallTime();
    const wasOnlyVoter = (): boolean =>
      cluster.invariants.log.configurations.committed.some(
        ({ configuration }) => configuration.voters.join() === wrongId,
      );
    must(
      aheadMs < WRONG_CLOCK_MS / 2 || wasOnlyVoter(),
      "one wrong clock does not move `now`",
      () => `the stamp of entry ${index} is ${aheadMs.toFixed(0)} ms ahead`,
    );
  }

  #noteSessions(index: LogIndex, command: LoggedCommand<unknown>, result: LoggedResult<unknown>): void {
    const use = { index, at: this.cluster.clock.now() };
    if (command.type === "closeSession") this.#mayEnd.add(command.session);
    if (command.type === "openSession" && command.terms === undefined && this.cluster.plan.sessions.maxSessions < 100)
      this.#mayEnd.add(index);
    if (command.type === "stay") for (const [session] of command.sessions) this.#uses.set(session, use);
    if (command.type !== "command" && command.type !== "keepAlive") return;
    if (result.type !== "refused" || result.reason !== "noSession") this.#uses.set(command.session, use);
  }

  /** @param activeIndex 0 if the proposer has found that the session has ended. */
  #silent(index: LogIndex, session: LogIndex, activeIndex: LogIndex): void {
    const wills = [...this.#pending].filter(([, { client }]) => client === session);
    const use = this.#uses.get(session);
    if (use === undefined || wills.length === 0) return;
    if (activeIndex !== 0 && activeIndex !== use.index)
      return this.cluster.count("checked", "will that a renewal has saved");
    const silentMs = this.cluster.clock.now() - use.at;
    must(
      !this.areClocksFair ||
        silentMs >= SILENCE_MS / FAIR_CLOCK_RATES[1] ||
        (activeIndex === 0 && this.#mayEnd.has(session)),
      IN_TOUCH,
      () =>
        `entry ${index} fires the wills of session ${session}, ${silentMs.toFixed(0)} ms after its entry ${use.index}`,
    );
    // The proposer did not know of that end. A later entry, with the index 0, fires these wills.
    if (activeIndex !== 0 && (this.#endedAt.get(session) ?? Infinity) < index)
      return this.cluster.count("checked", "will that the end of its session has put off");
    this.cluster.count("checked", activeIndex === 0 ? "will of a client that has stopped" : "will of a silent client");
    for (const [name, { ring }] of wills) {
      this.#pending.delete(name);
      this.#pending.set(name, { ring, time: this.#now, client: null });
    }
  }

  #fired(index: LogIndex, limit: number, rings: readonly Ring[], version: number): void {
    const untried = [...this.#pending.values()].filter(({ time, retry }) => retry === undefined && time <= this.#now);
    const due = [...untried.sort((a, b) => a.time - b.time), ...this.#retriesUpTo(this.#now)];
    for (const ring of rings) {
      const pending = this.#pending.get(ring.name);
      must(
        textOf(pending?.ring) === textOf(ring),
        ONCE,
        () => `entry ${index} fires ${textOf(ring)}, which is not set`,
      );
      must(pending?.time !== Infinity, IN_TOUCH, () => `entry ${index} fires the will ${ring.name}, which is renewed`);
      const earlyMs = (pending?.time ?? 0) - this.#now;
      must(earlyMs <= 0, "a timer never fires early", () => `entry ${index} fires ${ring.name} ${earlyMs} ms early`);
      this.#pending.delete(ring.name);
      if (hasBug(ring, version))
        this.#pending.set(ring.name, { ...(pending as Pending), retry: nextRetry(this.#now, pending?.retry) });
      else if (ring.repeats > 0 && ring.fails !== REFUSAL)
        this.#pending.set(ring.name, { ring: { ...ring, repeats: ring.repeats - 1 }, time: this.#now, client: null });
      this.cluster.count("checked", "timer");
    }
    const expected = due.slice(0, limit).map(({ ring }) => ring);
    must(
      textOf(rings) === textOf(expected),
      ONCE,
      () => `entry ${index} fires ${textOf(rings)}, not ${textOf(expected)}`,
    );
  }

  #retriesUpTo(now: number): Pending[] {
    const parked = [...this.#pending.values()].filter(({ retry }) => retry !== undefined && retry.time <= now);
    return parked.sort((a, b) => (a.retry as Retry).time - (b.retry as Retry).time);
  }
}
