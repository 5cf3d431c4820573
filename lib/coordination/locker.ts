import { Interruption, listen, timeoutOf } from "../base/call.js";
import { anything, checked, whole } from "../base/check.js";
import { ConfigError, type ConfigProblem, OverloadedError, TimeoutError } from "../base/errors.js";
import type { Limits } from "../base/limits.js";
import type { CallSignal } from "../base/ports.js";
import type { ListenerFailures } from "../events/failures.js";
import { type ClaimRequest, type LockProof, MAX_CLAIMS, tooManyClaims, TTL_MS } from "./claim.js";
import type { Coordinator } from "./coordinator.js";
import { isName, MAX_NAME } from "./fields.js";
import {
  attemptMsOf,
  HeldLock,
  type Lock,
  type LockOptions,
  type Moment,
  momentOf,
  msSince,
  RENEWAL_SHARE,
} from "./lock.js";
import { newSecret, pause, persist, type Surroundings } from "./persist.js";
import type { ScheduleProgress } from "./schedule-table.js";
import type { ScheduleRequest } from "./tables.js";

export const TTL_OPTION = whole({ min: TTL_MS.min, max: TTL_MS.max }, TTL_MS.default);
const OPTIONS = { ttlMs: TTL_OPTION, signal: anything(undefined), timeoutMs: anything(undefined) };

const QUEUE_MS = 3_600_000;
/** Proxies end a request that is silent for 30 or 60 s. */
export const MAX_WAIT_MS = 20_000;
/** The longest time that `stop` waits for jobs to end, and for the cluster to confirm the releases. */
const STOP_MS = 2_000;
const SCHEDULE_ATTEMPT_MS = 2_000;
/** A caller gives up after this many late grants. Its requests renew the claim, so it would keep the lock from all. */
const MAX_LATE_GRANTS = 3;

/** How a caller asks for a lock. */
export interface LockCall {
  readonly ttlMs: number;
  readonly signal: CallSignal | undefined;
  /** The time limit until the cluster has queued the claim. */
  readonly answerMs: number;
  readonly timeoutMs: number;
  readonly isTry?: boolean;
  /** True if the caller releases the lock after its signal has aborted. `stop` then waits for this. */
  readonly isJob?: boolean;
}

/** A claim that the cluster may know. */
interface OpenClaim {
  /** Ends the wait or the lock, because the store stops. */
  stop(reason: Error): void;
  /** Resolves once the claim is withdrawn, or its lock is lost. */
  readonly closed: Promise<void>;
}

/** Takes locks for the callers of one store, on a member or in a client. */
export class Locker {
  /** Aborts when the store stops. */
  readonly stopped = new Interruption();
  /** The names of the schedules that run on this store. */
  readonly scheduleNames = new Set<string>();
  private readonly open = new Set<OpenClaim>();
  /** Aborts when `stop` no longer waits for releases. */
  private readonly abandoned = new Interruption();

  constructor(
    private readonly coordinator: Coordinator,
    readonly surroundings: Surroundings,
    readonly requestTimeoutMs: number,
    /** Takes the exceptions of the subscribers of jobs. */
    readonly failures?: Pick<ListenerFailures, "ofListener">,
  ) {}

  async lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return (await this.acquire(name, this.callOf(name, options, QUEUE_MS))) as Lock; // only a try resolves with null
  }

  async tryLock(name: string, options: LockOptions = {}): Promise<Lock | null> {
    return this.acquire(name, { ...this.callOf(name, options, this.requestTimeoutMs), isTry: true });
  }

  /** Makes a claim, and waits until it holds the lock. */
  async acquire(name: string, call: LockCall): Promise<HeldLock | null> {
    this.stopped.throwIfAborted();
    call.signal?.throwIfAborted();
    if (this.open.size >= MAX_CLAIMS.all) throw tooManyClaims("all");
    const { ttlMs, isTry = false, isJob = false } = call;
    const request = { name, id: newSecret(this.surroundings.random), ttlMs, isTry };
    const wait = new Interruption();
    let lock: HeldLock | null = null;
    const { close, withdraw } = this.track(request, (reason) => {
      wait.abort(reason);
      lock?.abort("its store has stopped", reason);
      if (!isJob) void lock?.release();
    });
    const stopListening = listen(call.signal, () => wait.abort(call.signal?.reason));
    try {
      const grant = await this.queueUp(request, call, wait);
      wait.throwIfAborted();
      if (grant === null) return (close(), null);
      const proof: LockProof = { name, id: request.id, token: grant.token };
      lock = new HeldLock({ ...this.surroundings, coordinator: this.coordinator, proof, ttlMs, withdraw }, grant.sent);
      // Nobody need release a lock that is lost.
      if (!isJob) lock.signal.addEventListener("abort", () => void Promise.resolve().then(() => close(true)));
      return lock;
    } catch (error) {
      if (error instanceof OverloadedError) close();
      else void withdraw();
      throw error;
    } finally {
      stopListening();
    }
  }

  /** Applies a step of a schedule, and returns the schedule's progress. */
  record(
    request: ScheduleRequest,
    { signal, timeoutMs }: Pick<Limits, "signal" | "timeoutMs">,
  ): Promise<ScheduleProgress> {
    const deadline = this.surroundings.clock.now() + timeoutMs;
    const limits: Limits = { operation: "schedule", deadline, timeoutMs, signal };
    const isGone = (): boolean => this.abandoned.aborted;
    return persist(
      (attempt) => (isGone() ? Promise.resolve(null) : this.coordinator.schedule(request, attempt)),
      limits,
      this.surroundings,
      { attemptMs: SCHEDULE_ATTEMPT_MS },
    ).then((progress) => progress ?? Promise.reject(this.abandoned.reason as Error));
  }

  /**
   * Ends all waits and locks, and refuses new calls with `reason`.
   * @param canRelease false if the cluster can't be told. The claims then lapse.
   */
  async stop(reason: Error, canRelease: boolean): Promise<void> {
    if (!canRelease) this.abandoned.abort(reason);
    const claims = [...this.open];
    this.stopped.abort(reason);
    for (const claim of claims) claim.stop(reason);
    void Promise.all(claims.map(({ closed }) => closed)).then(() => this.abandoned.abort(reason));
    if (claims.length > 0) await pause(STOP_MS, this.surroundings.clock, this.abandoned);
    this.abandoned.abort(reason);
  }

  private callOf(name: string, options: LockOptions, defaultMs: number): LockCall {
    const { ttlMs } = checked(options, OPTIONS, lockNameProblems(name));
    const timeoutMs = timeoutOf(options, defaultMs, Object.keys(OPTIONS));
    return { ttlMs, signal: options.signal, timeoutMs, answerMs: options.timeoutMs ?? this.requestTimeoutMs };
  }

  /** Renews the claim until it holds the lock. A claim that has lapsed meanwhile goes to the end of the queue. */
  private async queueUp(
    request: ClaimRequest,
    { answerMs, timeoutMs }: LockCall,
    signal: CallSignal,
  ): Promise<{ readonly token: number; readonly sent: Moment } | null> {
    const { coordinator, surroundings } = this;
    const { clock } = surroundings;
    const startedAt = clock.now();
    const deadline = startedAt + timeoutMs;
    const patience = { attemptMs: attemptMsOf(request.ttlMs) };
    let limits: Limits = { operation: "lock", deadline: clock.now() + answerMs, timeoutMs: answerMs, signal };
    for (let lateGrants = 0; ;) {
      let sent = momentOf(clock);
      const state = await persist(
        (attempt) => ((sent = momentOf(clock)), coordinator.claim(request, attempt)),
        limits,
        surroundings,
        patience,
      );
      limits = { ...limits, deadline, timeoutMs };
      if (state.type === "full") throw tooManyClaims(state.limit);
      if (state.type === "absent" && request.isTry === true) return null;
      const renewAt = Math.min(deadline, sent.at + RENEWAL_SHARE * request.ttlMs);
      const token =
        state.type === "queued"
          ? await this.waitForTurn(request, state.index, renewAt, signal)
          : state.type === "held"
            ? state.token
            : null;
      // A grant that comes late leaves too little time for its renewal. The next request confirms it anew.
      if (token !== null && msSince(sent, clock) < request.ttlMs / 2) return { token, sent };
      lateGrants = token === null ? 0 : lateGrants + 1;
      if (lateGrants >= MAX_LATE_GRANTS)
        throw new TimeoutError("lock", clock.now() - startedAt, {
          diagnosis: `the cluster takes more than half the TTL of ${request.ttlMs} ms to answer; raise ttlMs`,
        });
      if (state.type === "queued" && clock.now() >= deadline)
        throw new TimeoutError("lock", timeoutMs, {
          diagnosis: `${state.holder} holds ${JSON.stringify(request.name)}`,
        });
    }
  }

  /** Resolves with the token, or with null when the claim should be renewed. */
  private async waitForTurn(
    { name, id, ttlMs }: ClaimRequest,
    index: number,
    until: number,
    signal: CallSignal,
  ): Promise<number | null> {
    const { clock } = this.surroundings;
    const attemptMs = attemptMsOf(ttlMs);
    while (!signal.aborted && clock.now() < until) {
      const waitMs = Math.ceil(Math.min(MAX_WAIT_MS, until - clock.now()));
      try {
        const token = await this.coordinator.wait(
          { name, id, index, waitMs },
          { timeoutMs: waitMs + attemptMs, signal },
        );
        if (token !== null) return token;
      } catch {
        // The renewal that follows reports an error that lasts.
        await pause(Math.min(attemptMs / 4, until - clock.now()), clock, signal);
        break;
      }
    }
    return null;
  }

  /** Notes a claim until it is closed, so that `stop` can end it. */
  private track(
    { name, id, ttlMs }: ClaimRequest,
    stop: OpenClaim["stop"],
  ): { readonly close: (unlessWithdrawing?: boolean) => void; readonly withdraw: () => Promise<void> } {
    let isWithdrawing = false;
    let resolve = (): void => undefined;
    const claim = { stop, closed: new Promise<void>((done) => (resolve = done)) };
    this.open.add(claim);
    const close = (unlessWithdrawing = false): void => {
      if (unlessWithdrawing && isWithdrawing) return;
      this.open.delete(claim);
      resolve();
    };
    const withdraw = async (): Promise<void> => {
      isWithdrawing = true;
      const timeoutMs = Math.min(ttlMs, this.requestTimeoutMs);
      const deadline = this.surroundings.clock.now() + timeoutMs;
      const limits: Limits = { operation: "release", deadline, timeoutMs, signal: this.abandoned };
      const patience = { attemptMs: attemptMsOf(ttlMs) };
      const releasing = persist(
        (attempt) => this.coordinator.release({ name, id }, attempt),
        limits,
        this.surroundings,
        patience,
      );
      await releasing.catch(() => undefined); // the claim then lapses after its TTL
      close();
    };
    return { close, withdraw };
  }
}

export function lockNameProblems(name: unknown): ConfigProblem[] {
  return isName(name) ? [] : [{ option: "name", value: name, allowed: `1 to ${MAX_NAME} characters` }];
}

/** Returns the `Locker` of a member's store or a remote one. @throws {ConfigError} for anything else. */
export function lockerOf(store: unknown): Locker {
  const { locker } = Object(store) as { readonly locker?: Locker };
  if (locker !== undefined) return locker;
  const allowed = "a store of openReplicated or connect; await the call that opens it";
  throw new ConfigError([{ option: "store", value: store, allowed }]);
}
