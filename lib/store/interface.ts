import type { Observable } from "rxjs";
import { type Applied, CALL_OPTIONS, type CallOptions, type ReadOptions } from "../base/call.js";
import type { Lock, LockOptions } from "./coordination/lock.js";
import type { RaftEvent } from "../core/events.js";
import type { LiveValue, RaftCounters, RaftMetrics } from "../events/metrics.js";
import type { OwnMetrics } from "../events/own-metrics.js";
import type { AnswerOf, ArgumentOf, Querying, UnknownQueries } from "./queries/interface.js";

/** What `dispatch` resolves with: the action's position in the log, and its `value` if the store has a `result`. */
export type Dispatched<R = never> = [R] extends [never] ? Omit<Applied<void>, "value"> : Applied<R>;

export interface DispatchOptions extends CallOptions {
  /**
   * Makes the action happen once, however many processes or pages dispatch it with this key: 1 to 256 characters. Each
   * call gets the outcome of the first. The cluster keeps the keys of each user apart, for at least an hour. A different
   * action with the same key is refused with a `KeyReusedError`.
   */
  readonly key?: string | undefined;
  /** Refuses the action with a `LockLostError`, unless this lock is still held when the action is applied. */
  readonly lock?: Lock | undefined;
}

export const DISPATCH_OPTIONS: readonly string[] = [...CALL_OPTIONS, "key", "lock"];

/**
 * Whether a store is in touch with the cluster. A `stale` state may be old.
 *
 * A client that follows the state or a query becomes stale after 5 s of silence, or soon after its member has lost its
 * leader. A client that follows nothing becomes stale only when a call gets no answer. A member's own store is stale
 * while it knows no leader.
 */
export type Connection = "live" | "stale";

/**
 * What the store of a member (`openReplicated`) and a remote store (`connect`) have in common. `S` is the type of the
 * state, `A` of an action, and `R` of an action's result.
 */
export interface Store<S, A, R = never> extends AsyncDisposable {
  /**
   * Emits the current state at once, also after `stop()`, and then newer ones. It may skip states, but never goes back.
   * The exceptions of its handlers, and of those of `connection`, go to the option `onUnhandledError`.
   *
   * On a client, unchanged parts keep their references, even after a reconnection. Once the stream has ended
   * with an `AccessError`, there is no current state, and `value` throws that error. In a process whose `token` or `headers`
   * is a function, a subscriber first waits until its credentials are known to be those of the client's user.
   */
  readonly state: LiveValue<S>;
  readonly connection: LiveValue<Connection>;
  /**
   * Replicates an action, which takes effect exactly once. Resolves once `state` includes it.
   *
   * If a client's action was applied, but the new state doesn't arrive in time, the call resolves when its timeout is
   * over. The concurrent actions of one user keep their order, unless one must be retried.
   */
  dispatch(action: A, options?: DispatchOptions): Promise<Dispatched<R>>;
  /** Returns a state that includes every action whose `dispatch` has resolved before this call, in any process. */
  read(options?: CallOptions): Promise<S>;
  /**
   * Waits for a lock, and resolves once this call holds it. Callers get a lock in the order of the log. A lock is not
   * reentrant: a second call in the same process waits for the first.
   *
   * A lock that is acquired too late leaves no time to renew it. So if the cluster's answers keep taking more than half
   * the TTL, the call times out, and the lock passes on.
   *
   * @param name 1 to 256 characters.
   * @throws {TimeoutError} that names the holder, or says why the cluster did not answer.
   * @throws {OverloadedError | AccessError | StoppedError | ConfigError} or the signal's reason.
   * @example
   * await using lock = await store.lock('invoice/42');
   * await sendInvoice(42, { signal: lock.signal, token: lock.fencingToken });
   */
  lock(name: string, options?: LockOptions): Promise<Lock>;
  /** Like `lock`, but resolves with null if somebody holds the lock. */
  tryLock(name: string, options?: LockOptions): Promise<Lock | null>;
  /** Ends the store's jobs, and aborts and releases its locks. Waits up to two seconds for that. */
  stop(): Promise<void>;
}

/**
 * What `connect` resolves with. `Q` is the type of the members' option `queries`. `Dispatch` is a more exact type of
 * `dispatch`, as a database has. `StoreOf` fills in all five.
 *
 * `dispatch`, `query` and `read` take the option `token`. For that call, it replaces the client's token, its cookies and
 * its Authorization header. It never changes whose `state` the client shows. If it is present but undefined or empty,
 * the call fails with a `ConfigError`, so that a missing login never acts as the client.
 *
 * - The client's other `headers` are still sent with such a call.
 * - A token that is refused, or is too long for the server, gets an `AccessError`, and `connection` stays live.
 * - If a token expires during a failover, its action can fail with a `ProposalIndeterminateError`. Repeat it with a new
 *   token and the same `key`.
 * - A `dispatch` with a `token` waits for the client's own `state` only while `connection` is live.
 * - The actions of different users have no order.
 *
 * A client has one user: the first that its own credentials name. All roles count as one user. If they later name another:
 * - Its calls fail with an `AccessError`, or with a `ProposalIndeterminateError` if they may have taken effect before.
 * - `state` and `follow` end with that error, and forget their values.
 * - A held lock is lost at its next renewal, and passes on after its TTL.
 */
export interface RemoteStore<S = unknown, A = unknown, R = never, Q = UnknownQueries, Dispatch = unknown>
  extends Store<S, A, R>, Querying<Q> {
  // The type of a method, because the compiler compares the parameters of other functions more strictly.
  dispatch: Dispatch &
    {
      dispatch(action: A, options?: DispatchOptions & { readonly token?: string }): Promise<Dispatched<R>>;
    }["dispatch"];
  read(options?: CallOptions & { readonly token?: string }): Promise<S>;
  query<Name extends keyof Q & string>(
    name: Name,
    ...rest: [...ArgumentOf<Q[Name]>, options?: ReadOptions & { readonly token?: string }]
  ): Promise<AnswerOf<Q[Name]>>;
  /**
   * What this store says of itself: `CallsEnded`, `ConnectionChanged`, `OwnLocksChanged`, `LockLost`, `PresenceLost`,
   * `JobStarted`, `JobEnded` and `SubscriberFailed`. `nodeId` is its `name`, and `term` is 0. Hot; completes when the
   * store stops.
   */
  readonly events: Observable<RaftEvent>;
  /** The fold of `events`. */
  readonly metrics: StoreMetrics<object>;
}

/**
 * A `LiveValue` of `RaftMetrics` on a member, and of `RemoteMetrics` otherwise. A member always has `application`, but
 * `RaftMetrics` can't require it, because users build that type. The compiler compares two `StoreMetrics` by `Kind`
 * alone, so a member fits wherever a remote store does.
 */
// eslint-disable-next-line @typescript-eslint/no-empty-object-type -- an alias would be compared as a `LiveValue`
export interface StoreMetrics<out Kind> extends LiveValue<[Kind] extends [RaftMetrics] ? RaftMetrics : RemoteMetrics> {}

/** The part of a member's metrics that a remote store has too. */
export interface RemoteMetrics extends Pick<RaftMetrics, "seq" | "nodeId" | "runId"> {
  readonly application: OwnMetrics;
  readonly counters: Pick<RaftCounters, "subscriberErrors">;
}

/** The types that a `storeHandler` serves. Only the compiler knows this field. */
export interface Serving<Remote> {
  readonly "~remote"?: Remote;
}

/**
 * The type of the remote stores of a `storeHandler`, with its view, actions, results and queries.
 * @example
 * import type { handler } from './member.js';
 * const todos: StoreOf<typeof handler> = await connect('/todos');
 */
export type StoreOf<Handler extends Serving<unknown>> = NonNullable<Handler["~remote"]>;
