import type { Observable } from "rxjs";
import { Interruption } from "../../../../lib/base/call.js";
import {
  AccessError,
  ActionRefusedError,
  ConfigError,
  DivergedError,
  FatalError,
  JobError,
  KeyReusedError,
  LockLostError,
  OverloadedError,
  ProposalIndeterminateError,
} from "../../../../lib/base/errors.js";
import { pause } from "../../../../lib/base/waits.js";
import { HeldLock, type Lock } from "../../../../lib/store/coordination/lock.js";
import type { Store } from "../../../../lib/store/interface.js";
import type { Querying } from "../../../../lib/store/queries/interface.js";
import type { Job } from "../../../../lib/store/jobs/job-runner.js";
import { type HoldingSlotContext, onSchedule } from "../../../../lib/store/jobs/on-schedule.js";
import { type HoldingContext, whileHolding } from "../../../../lib/store/jobs/while-holding.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { isRefusal } from "../../../../lib/testing/simulation/clients.js";
import { needsOwnVersion, type TaggedCommand } from "../../../../lib/testing/simulation/machines.js";
import { Dice } from "../../../../lib/testing/simulation/plan.js";
import { errorName } from "../../../../lib/testing/simulation/run.js";
import type { LockHost } from "../invariants/locks.js";
import type { DispatchedAction } from "../invariants/stores.js";
import { PROXY_REFUSAL } from "./link.js";
import {
  type Counted,
  type Counts,
  type ListAction,
  nextAction,
  nextTimer,
  RARE_CASE,
  type TimerOrder,
  type User,
  USERS,
  viewOf,
} from "./lists.js";
import type { QUERIES } from "./search-page.js";
import type { Stores } from "./stores.js";

export interface ApplicationParts {
  readonly host: LockHost;
  readonly store: Store<Counted, TaggedCommand, Counts> & Querying<typeof QUERIES>;
  /** "" on a member, and for a client with a role. */
  readonly user: User | "";
  readonly hasState: boolean;
  /** Is watched instead of `store.state`, whose subscribers make a member deliver each entry at once. */
  readonly lazyStates?: Observable<Counted>;
  readonly isRemote: boolean;
  /** See `ObservedMachine.latestBatch`. Only a member has it. */
  readonly latestBatch?: () => Promise<unknown>;
  /** The version of a member's program; null for a client. */
  readonly version: number | null;
  /** Only a member has it. */
  readonly node?: { readonly id: string; readonly isBarred: () => boolean };
}

const LOCK_NAMES = ["red", "red", "blue"];
const TTLS_MS = [1000, 1000, 1500, 3000];
const MAX_TASKS = 4;
const GIVEN_UP = new Error("the caller has given up");

/** A process that uses a store at random: a member, or a client. It reports all that it sees to the invariants. */
export class Application {
  /** The names of the tasks that have not ended. */
  readonly #tasks = new Set<{ readonly name: string }>();
  /** Aborts when the application should begin nothing new. */
  readonly #ending = new Interruption();
  readonly #dice: Dice;
  readonly #name: string;
  /** The count of its view after the latest of its own actions. */
  #ownCount = 0;
  #queries = 0;
  #hasSchedule = false;
  #isStopped = false;

  constructor(
    private readonly cluster: SimulatedCluster,
    private readonly stores: Stores,
    readonly parts: ApplicationParts,
  ) {
    this.#name = parts.host.name;
    this.#dice = new Dice(cluster.seed, `application of ${this.#name}`);
    if (parts.hasState) this.#watchState();
    if (cluster.faults.isOver) return;
    this.#actLater();
    const dice = new Dice(cluster.seed, `steady job of ${this.#name}`); // it lasts, so that it meets the long queues
    if (stores.hasQueues && dice.chance(0.6))
      this.#start("whileHolding", () => this.#hold(dice, ["green", "gold", "grey"], Infinity));
    if (stores.plan.hasQueries) this.#askLater(new Dice(cluster.seed, `queries of ${this.#name}`));
  }

  /** Says why the application has not come to rest with the newest state; null if it has. */
  get backlog(): string | null {
    const { store, user, hasState } = this.parts;
    const [task] = this.#tasks;
    if (this.#isStopped) return `${this.#name} does not stop`;
    if (task !== undefined) return `${this.#name} is still in its ${task.name}`;
    if (this.parts.node?.isBarred() === true) return null;
    if (!hasState) return null; // its connection tells only of its last call
    if (store.connection.value !== "live") return `${this.#name} is not live`;
    const isBehind = store.state.value.count < viewOf(this.stores.states.state, user).count;
    return isBehind ? `${this.#name} shows an old state` : null;
  }

  /** Begins nothing new, and ends the jobs. Those who wait for a lock go on waiting. */
  end(): void {
    this.#ending.abort(GIVEN_UP);
  }

  stop(): Promise<void> {
    this.end();
    this.#isStopped = true;
    return this.parts.store.stop();
  }

  /** Without faults, every kind of call must succeed. A wrong reducer meets its rare case now, at the latest. */
  prove(): void {
    const { store, user } = this.parts;
    const calls = async (): Promise<void> => {
      const lock = await store.lock("red", { timeoutMs: 3_600_000 });
      this.#noteLock(lock);
      const command = { ...nextAction(this.#dice, user === "" ? "ann" : user), type: "put" } as const;
      await this.#dispatch(this.#actionOfAnyVersion(command), 60_000, lock).finally(() => lock.release());
      if (this.stores.wrongReducer === null || this.parts.isRemote) return;
      await this.#dispatch(
        this.stores.states.newAction(this.#name, { ...RARE_CASE, value: 1 }, user, undefined),
        60_000,
      );
    };
    this.#start("last calls", () => calls().catch((error: unknown) => this.#excuseIfBarred(error)));
  }

  /** For a member that must refuse them all. */
  tryEachCall(): void {
    for (const call of [this.#dispatchAny(this.#dice), this.#read(this.#dice), this.#query(this.#dice)])
      this.#start("refused calls", () => call.catch((error: unknown) => this.#excuse(error)));
  }

  /** Must succeed, like the calls of `prove`. */
  setTimer(timer: TimerOrder): void {
    const { user } = this.parts;
    const command = { ...nextAction(this.#dice, user === "" ? "ann" : user), type: "put", timer } as const;
    this.#start("last timer", () => this.#dispatch(this.#actionOfAnyVersion(command), 60_000));
  }

  #actionOfAnyVersion(command: ListAction): DispatchedAction {
    const action = this.stores.states.newAction(this.#name, command, this.parts.user, undefined);
    return needsOwnVersion(action.tagged.id) ? this.#actionOfAnyVersion(command) : action;
  }

  #watchState(): void {
    const { cluster, stores } = this;
    const { store, user, isRemote } = this.parts;
    let count = 0;
    const check = (view: Counted): void => {
      stores.states.isCommitted(this.#name, user, view, this.parts.version);
      must(view.count >= count, "a state never goes back", () => `${this.#name} shows ${view.count} after ${count}`);
      ({ count } = view);
      cluster.count("checked", isRemote ? "view of a client" : "state of a member");
    };
    (this.parts.lazyStates ?? store.state).subscribe({
      // A member shows a state before the invariants have heard of its batch.
      next: (view) =>
        void (this.parts.latestBatch?.() ?? Promise.resolve()).then(() => cluster.guard(() => check(view))),
      error: (error: unknown) => {
        if (isRemote) cluster.fail(error); // `SimulatedServer` handles the error of a failed node
      },
    });
  }

  #actLater(): void {
    const { isRemote, host } = this.parts;
    host.clock.schedule(this.#dice.between([0, this.stores.gapMs * (isRemote ? 1 : 3)]), () => {
      if (this.#ending.aborted) return;
      const dice = this.cluster.decisions.next("call", "store calls");
      if (dice !== null && this.#tasks.size < MAX_TASKS) this.#act(dice);
      this.#actLater();
    });
  }

  /** Some of the queries are made together, others while an earlier read is under way, or right after an action. */
  #askLater(dice: Dice): void {
    const { clock } = this.parts.host;
    const ask = async (delayMs: number): Promise<void> => {
      if (delayMs > 0) await pause(delayMs, clock);
      if (dice.chance(0.3)) await this.#dispatchAny(dice);
      for (let left = dice.pick([1, 1, 4]); left > 0; left -= 1)
        await this.#query(dice).catch((error: unknown) => void this.#excuse(error));
    };
    clock.schedule(dice.between([0, 2 * this.stores.gapMs]), () => {
      if (this.#ending.aborted) return;
      const delaysMs = Array.from({ length: dice.whole(2, 8) }, () => dice.between([0, dice.pick([0, 0, 20, 300])]));
      if (this.#tasks.size < MAX_TASKS) this.#start("queries", () => Promise.all(delaysMs.map(ask)));
      this.#askLater(dice);
    });
  }

  #act(dice: Dice): void {
    const kind = dice.pick(["dispatch", "dispatch", "dispatch", "read", "lock", "lock", "tryLock", "job"] as const);
    if (kind === "dispatch")
      for (let calls = dice.pick([1, 1, 3]); calls > 0; calls -= 1) this.#start(kind, () => this.#dispatchAny(dice));
    else if (kind === "read")
      this.#start(kind, () => this.#read(dice).catch((error: unknown) => void this.#excuse(error)));
    else if (kind !== "job") this.#start(kind, () => this.#lock(kind, dice));
    else if (dice.chance(0.5) && !this.#hasSchedule) this.#start("onSchedule", () => this.#schedule(dice));
    else this.#start("whileHolding", () => this.#hold(dice, ["blue", "job"], dice.between([0, 8000])));
  }

  #start(name: string, task: () => Promise<unknown>): void {
    const entry = { name };
    this.#tasks.add(entry);
    task().then(
      () => this.#tasks.delete(entry),
      (error: unknown) => this.cluster.fail(error),
    );
  }

  /** Dispatches a new action, or repeats one that has a key, or reuses its key. */
  async #dispatchAny(dice: Dice, lock?: Lock): Promise<void> {
    const { user } = this.parts;
    const { states, keyed } = this.stores;
    const earlier = keyed.findLast((action) => action.user === user && dice.chance(0.5));
    const kind = dice.pick(["plain", "plain", "plain", "key", "key", "repeat", "repeat", "reuse"] as const);
    const key = kind === "plain" ? undefined : ((kind === "reuse" ? earlier?.key : null) ?? `key ${keyed.length}`);
    const change = nextAction(dice, user === "" ? dice.pick(USERS) : user);
    const command =
      this.stores.time !== null && dice.chance(0.6)
        ? { ...change, timer: nextTimer(dice, this.parts.version ?? 0) }
        : change;
    const action = (kind === "repeat" ? earlier : null) ?? states.newAction(this.#name, command, user, key);
    if (key !== undefined) keyed.push(action);
    const signal = dice.chance(0.1) ? this.#givingUp(dice.between([0, 100])) : undefined;
    await this.#dispatch(action, dice.pick([50, 1000, 5000, 20_000]), lock, signal).catch((error: unknown) => {
      if (error instanceof KeyReusedError) return states.keyIsTaken(this.#name, action);
      if (error instanceof ActionRefusedError && action.effect?.counts === null) return;
      if (!(error instanceof ProposalIndeterminateError || error instanceof LockLostError)) this.#excuse(error);
    });
  }

  async #dispatch(action: DispatchedAction, timeoutMs: number, lock?: Lock, signal?: Interruption): Promise<void> {
    const { store, host, user, hasState, isRemote } = this.parts;
    const { states } = this.stores;
    const { tagged, key } = action;
    const call = { lock: lock === undefined ? null : heldLockOf(lock).proof() };
    const deadline = host.clock.now() + timeoutMs;
    action.calls.add(call);
    const name = `dispatch${key === undefined ? "" : " with a key"}${lock === undefined ? "" : " under a lock"}`;
    const dispatching = store.dispatch(tagged, { timeoutMs, key, lock, ...(signal && { signal }) });
    const { index, value } = await this.#follow(name, dispatching, `action ${tagged.id}`).catch((error: unknown) => {
      const mayHaveEffect = error instanceof ProposalIndeterminateError || error instanceof ActionRefusedError;
      if (!mayHaveEffect) states.refused(action, call);
      throw error;
    });
    states.resolved(this.#name, action, index, value);
    this.#ownCount = Math.max(this.#ownCount, user === "" ? value.all : value.ofUser);
    // A remote store does not fail a call whose action has taken effect, even if the view is late.
    const isCutShort = host.clock.now() >= deadline || signal?.aborted === true || this.#isStopped;
    if (!hasState || (isRemote && isCutShort) || this.parts.node?.isBarred() === true) return;
    must(
      store.state.value.count >= (user === "" ? value.all : value.ofUser),
      "a resolved dispatch is in the state",
      () => `${this.#name} does not show action ${tagged.id}`,
    );
  }

  async #read(dice: Dice): Promise<void> {
    const { store, user } = this.parts;
    const { states } = this.stores;
    const { count } = viewOf(states.state, user);
    const view = await this.#follow("read", store.read({ timeoutMs: dice.pick([50, 5000]) }));
    states.isCommitted(this.#name, user, view, this.parts.version);
    must(
      view.count >= count,
      "reads see all earlier writes (thesis §6.4)",
      () => `${this.#name} reads a view with the count ${view.count}, after ${count} was committed`,
    );
  }

  async #query(dice: Dice): Promise<void> {
    const { store, user, version, latestBatch } = this.parts;
    const { states } = this.stores;
    const consistency = dice.pick(["linearizable", "linearizable", "stale"] as const);
    const count = consistency === "stale" ? this.#ownCount : viewOf(states.state, user).count;
    const tag = (this.#queries += 1);
    const signal = dice.chance(0.1) && { signal: this.#givingUp(dice.between([0, 20])) };
    const options = { consistency, timeoutMs: dice.pick([50, 5000, 5000]), ...signal };
    const answer = await this.#follow(`${consistency} query`, store.query("view", tag, options));
    await latestBatch?.();
    must(answer.tag === tag, "a query gets its own answer", () => `${this.#name} gets ${answer.tag} for ${tag}`);
    states.isCommitted(this.#name, user, answer.view, version);
    must(
      answer.view.count >= count,
      consistency === "stale" ? "a stale query sees its store's writes" : "queries see all earlier writes",
      () => `${this.#name} gets an answer with the count ${answer.view.count}, after ${count}`,
    );
  }

  async #lock(kind: "lock" | "tryLock", dice: Dice): Promise<void> {
    const { store, host } = this.parts;
    const patience = dice.pick([
      {},
      {},
      { timeoutMs: dice.whole(1, 2000) },
      { signal: this.#givingUp(dice.whole(0, 2000)) },
    ]);
    const taking = store[kind](dice.pick(LOCK_NAMES), { ttlMs: dice.pick(TTLS_MS), ...patience });
    const lock = await this.#follow(kind, taking).catch((error: unknown) => this.#excuse(error));
    if (lock === null) return;
    this.#noteLock(lock);
    const work = dice.chance(0.4) ? this.#dispatchAny(dice, lock) : null;
    await pause(dice.between([0, dice.pick([20, 300, 2500])]), host.clock, this.#ending);
    if (lock.signal.aborted) this.cluster.count("calls", "lock lost");
    // Some callers go on without a look at their lock.
    const lateWork = dice.chance(0.3) ? this.#dispatchAny(dice, lock) : null;
    await Promise.all([work, lateWork, lock.release()]);
  }

  #hold(dice: Dice, names: readonly string[], ms: number): Promise<void> {
    const { store, host } = this.parts;
    const job = async ({ lock, signal }: HoldingContext): Promise<void> => {
      this.#noteLock(lock);
      this.cluster.count("calls", "run of whileHolding");
      await this.#dispatchAny(dice, lock);
      await pause(Infinity, host.clock, signal);
      await pause(dice.between([0, 100]), host.clock);
    };
    const guarded = (context: HoldingContext): Promise<void> =>
      job(context).catch((error: unknown) => this.cluster.fail(error));
    return this.#runFor(whileHolding(store, dice.pick(names), guarded, this.#jobOptions(dice)), ms);
  }

  /** A client may also take a schedule from the leader, which runs it without a lock. */
  async #schedule(dice: Dice): Promise<void> {
    const { store, host, isRemote } = this.parts;
    const name = isRemote && dice.chance(0.3) ? "first" : "shared";
    const job = async ({ slot, attempt, lock, signal }: HoldingSlotContext): Promise<void> => {
      this.#noteLock(lock);
      this.cluster.jobs.noteAttempt(this.#name, name, slot, attempt);
      this.cluster.count("calls", "scheduled job under a lock");
      await pause(dice.between([0, dice.pick([10, 1000])]), host.clock, signal);
      signal.throwIfAborted();
      if (dice.chance(0.2)) throw GIVEN_UP;
    };
    const options = { ...this.#jobOptions(dice), name, anywhere: true, handoverMs: 200 } as const;
    this.#hasSchedule = true;
    await this.#runFor(onSchedule(store, "* * * * * *", job, options), dice.between([0, 8000]));
    this.#hasSchedule = false;
  }

  #jobOptions(dice: Dice): { ttlMs: number; retryDelayMs: number; onError: (error: unknown) => void } {
    const onError = (error: unknown): void => {
      // With a `ConfigError`, the members refuse a wall clock that has jumped far ahead.
      const isUsual = [JobError, FatalError, LockLostError, ConfigError].some((kind) => error instanceof kind);
      if (!isUsual) this.cluster.guard(() => this.#excuse(error));
    };
    return { ttlMs: dice.pick(TTLS_MS), retryDelayMs: 50, onError };
  }

  async #runFor(job: Job, ms: number): Promise<void> {
    await pause(ms, this.parts.host.clock, this.#ending);
    await job.stop();
  }

  #noteLock(lock: Lock): void {
    this.cluster.guard(() => this.stores.locks.handedOut(this.parts.host, heldLockOf(lock)));
  }

  #givingUp(ms: number): Interruption {
    const signal = new Interruption();
    this.parts.host.clock.schedule(ms, () => signal.abort(GIVEN_UP));
    return signal;
  }

  async #follow<T>(name: string, call: Promise<T>, subject = ""): Promise<T> {
    const note = (outcome: string): void => {
      this.cluster.count("calls", `${this.parts.isRemote ? "remote" : "store's"} ${name}${outcome}`);
      this.cluster.note(`${this.#name}: ${name}${outcome} ${subject}`);
    };
    const checkAnswer = this.parts.node && this.stores.wrongReducer?.checkCall(this.parts.node.id);
    try {
      const value = await call;
      if (value !== null) this.cluster.guard(() => checkAnswer?.());
      note(" done");
      return value;
    } catch (error) {
      note(`: ${error === GIVEN_UP ? "aborted" : errorName(error)}`);
      throw error;
    }
  }

  /** A member that is outvoted meanwhile refuses its calls, or doesn't tell their outcome. @throws any other error. */
  #excuseIfBarred(error: unknown): void {
    for (let cause = error; cause instanceof Error; cause = cause.cause)
      if (cause instanceof DivergedError && !this.parts.isRemote) return;
    throw error;
  }

  /** @throws an error that the interface of a store does not name. */
  #excuse(error: unknown): null {
    if (error instanceof OverloadedError && error.resource.includes("pipe"))
      this.cluster.count("checked", "refusal by a full pipe");
    if (error === GIVEN_UP || isRefusal(error)) return null;
    if (error instanceof AccessError && error.message === PROXY_REFUSAL) return null;
    throw error;
  }
}

/** The invariants need the id of a lock's claim. */
function heldLockOf(lock: Lock): HeldLock {
  if (lock instanceof HeldLock) return lock;
  throw new TypeError(`the lock ${lock.name} is no HeldLock`);
}
