import { BehaviorSubject, defer, filter, map, type Observable } from "rxjs";
import type { Applied, CallOptions, ReadOptions } from "../base/call.js";
import { refuseUnknownOptions } from "../base/check.js";
import { ByteReader, concatBytes } from "../base/chunks.js";
import { ActionRefusedError, messageOf, StorageError } from "../base/errors.js";
import {
  type Clock,
  type Codec,
  type Committed,
  encodeToBytes,
  type StateMachine,
  systemClock,
} from "../base/ports.js";
import { decodeFrozen, encodeInSlices } from "../codec/index.js";
import { freezeState } from "../codec/plain-data.js";
import type { LogIndex, Term } from "../core/entry.js";
import type { RaftEvent } from "../core/events.js";
import { DEFAULT_LIMITS } from "../engine/options.js";
import type { ObservableValue, RaftMetrics } from "../events/metrics.js";
import { CurrentValue } from "../events/stream.js";
import type { CommittedOptions, RaftNode } from "../node/raft-node.js";
import { StoreSession } from "./sessions/client-session.js";
import type { SessionCommand, SessionMachine, SessionResult } from "./sessions/session-machine.js";
import { waitingRead } from "./waiting-read.js";

/** The node of a replicated store. */
export type ReplicatedNode<S, A> = RaftNode<SessionCommand<A>, SessionResult<Reduced>, void, S>;

interface ReplicatedStoreParts<S, A> {
  readonly node: ReplicatedNode<S, A>;
  /** The reducer as a state machine. */
  readonly reduced: ReplicatedMachine<S, A>;
  /** The state machine of the node: `reduced` with client sessions. */
  readonly machine: Pick<SessionMachine<A, Reduced, void, S>, "hasEffect" | "effectsKnownFrom">;
  readonly actionCodec: Codec<A>;
  /** The node's clock. */
  readonly clock?: Clock | undefined;
  readonly requestTimeoutMs?: number | undefined;
  readonly maxPendingBytes: number;
  readonly maxPendingProposals?: number | undefined;
  readonly maxPendingReads?: number | undefined;
}

/** A committed action and its position in the log. */
export interface CommittedAction<A> {
  readonly index: LogIndex;
  readonly term: Term;
  readonly action: A;
}

/** The options of `actions`. `from` is the log index to start at. Default: the first entry that is not applied yet. */
export type ActionsOptions = CommittedOptions;

/**
 * A reducer whose state is replicated by Raft, like RxJS's `scan` on every node of a cluster.
 *
 * @example
 * const node = { id: 'a', peers, dataDir: './data' };
 * const counter = await openReplicated({ node, reducer: (sum, by: number) => sum + by, initial: 0 });
 * counter.state.subscribe({ next: console.log, error: console.error });
 * await counter.dispatch(1);
 */
export class ReplicatedStore<S, A> {
  /** The store's node. Use it for membership and leadership. `node.read` waits for a leader, like `store.read`. */
  readonly node: ReplicatedNode<S, A>;
  /**
   * The state after all actions that this node has applied. Emits the current state at once, then the new state after
   * each batch of actions. Never emits an older state after a newer one. After a restart, the node begins with the
   * state of its latest snapshot, then applies the later actions again.
   */
  readonly state: ObservableValue<S>;
  /** The events of the store's node. To get those of its start too, use the option `reporter` or `onCreated`. */
  readonly events: Observable<RaftEvent>;
  /** The metrics of the store's node. */
  readonly metrics: ObservableValue<RaftMetrics>;

  private readonly shown: BehaviorSubject<{ readonly state: S; readonly index: LogIndex }>;
  private readonly session: StoreSession<A, Reduced>;
  private readonly machine: ReplicatedStoreParts<S, A>["machine"];
  private readonly actionCodec: Codec<A>;

  constructor({
    node,
    reduced,
    machine,
    actionCodec,
    clock = systemClock,
    requestTimeoutMs = DEFAULT_LIMITS.requestTimeoutMs,
    maxPendingBytes,
    maxPendingProposals = DEFAULT_LIMITS.maxPendingProposals,
    maxPendingReads = DEFAULT_LIMITS.maxPendingReads,
  }: ReplicatedStoreParts<S, A>) {
    node.read = waitingRead(node, node.read.bind(node), { clock, requestTimeoutMs, maxPendingReads });
    this.node = node;
    this.events = node.events;
    this.metrics = node.metrics;
    this.machine = machine;
    this.actionCodec = actionCodec;
    this.session = new StoreSession(node, { clock, requestTimeoutMs, maxPendingBytes, maxPendingProposals });
    const shown = new BehaviorSubject(reduced.current.value);
    // The node resets the state machine before it restores a snapshot. The reset emits the initial state with index 0.
    // The filter drops this emission, because subscribers must never see an older state.
    reduced.current.pipe(filter(({ index }) => index > shown.value.index)).subscribe((current) => shown.next(current));
    this.shown = shown;
    this.state = new CurrentValue(
      () => shown.value.state,
      (subscriber) => {
        // If the node has stopped, `serverMetrics` ends the subscription at once. Subscribe to `shown` first, so that the
        // subscriber still gets the last state.
        subscriber.add(shown.subscribe(({ state }) => subscriber.next(state)));
        return node.serverMetrics.subscribe({
          error: (error: unknown) => subscriber.error(error),
          complete: () => subscriber.complete(),
        });
      },
    );
  }

  /**
   * Replicates an action. Resolves once this node has applied the action to `state`. The action takes effect exactly
   * once, even if leaders fail meanwhile, because the store uses a client session. If a leader fails, concurrent
   * actions may be applied out of order. If the order matters, await each `dispatch` before the next one.
   *
   * @throws {ActionRefusedError} if the reducer threw or returned no valid state. Without a `stateCodec`, also if the
   * reducer changed the old state.
   * @throws {OutdatedError} if the cluster needs a higher `version` than this node has: the action has no effect.
   * @throws {ProposalIndeterminateError} if the outcome is unknown: the action may or may not take effect.
   * @throws {EncodingError} if the action is not plain data: it has no effect.
   * @throws {CommandTooLargeError} if the encoded action is too long for `maxCommandBytes`: it has no effect.
   * @throws {StorageFullError} if the disk is full on this node or on too many voters: the action has no effect.
   * @throws {TimeoutError | OverloadedError | StoppedError} the action has no effect. The same holds if the call
   * rejects with the signal's abort reason.
   */
  async dispatch(action: A, options: CallOptions = {}): Promise<Omit<Applied<void>, "value">> {
    // Copy the action, because the session encodes it later, and again for each retry. The caller may have changed the
    // original by then.
    const bytes = encodeToBytes(this.actionCodec, action);
    const { index, term, value } = await this.session.dispatch(this.actionCodec.decode(bytes), bytes.length, options);
    if (!value.ok) throw new ActionRefusedError(value.message);
    return { index, term };
  }

  /**
   * Returns a state that includes every action whose `dispatch` resolved before this call, on any node. The option
   * `consistency` can weaken this guarantee. Waits for a leader, and tries again if the leader fails, until `timeoutMs`
   * has passed.
   *
   * @throws {TimeoutError} that says why the cluster did not answer.
   * @throws {OutdatedError | OverloadedError | StoppedError | ConfigError} or the signal's reason.
   */
  read(options: ReadOptions = {}): Promise<S> {
    return this.node.read(undefined, options);
  }

  /**
   * Emits each action once, in log order: first the existing actions from index `from` on, then every new action.
   * Without `from`, emits only actions that this node has not applied yet. Actions that the reducer refused are
   * included. The observable is cold. It completes when the node stops, and errors when the node fails.
   *
   * It errors with `StorageError` if the next entry is unusable:
   * - The entry is compacted away, or storage fails to read it.
   * - The entry is so old that the node no longer knows whether it was a retry. A retried action can be in the log
   *   several times, and the node skips the duplicates. It remembers at least the last 4,096 skipped commands.
   */
  actions(options: ActionsOptions = {}): Observable<CommittedAction<A>> {
    const { machine, node, shown } = this;
    return defer(() => {
      refuseUnknownOptions(options, ["from", "signal"]);
      // By default, start after the last applied entry. The metrics have its index, but only from the next turn on.
      // `shown` is updated at once, but has only the index of the last action. Entries without an action may follow
      // that index, and reading them fails if they are already compacted. So take the higher of the two indexes.
      const { from = Math.max(shown.value.index, node.metrics.value.applied.index) + 1 } = options;
      return node.committed({ ...options, from }).pipe(
        filter(({ index, command }) => {
          if (index < machine.effectsKnownFrom)
            throw new StorageError(
              "actions",
              `the node no longer knows which actions before index ${machine.effectsKnownFrom} were retries; pass this index or a later one as \`from\``,
            );
          return (command.type === "command" || command.type === "plain") && machine.hasEffect(index);
        }),
        map(({ index, term, command }) => ({
          index,
          term,
          action: (command as SessionCommand<A> & { readonly command: A }).command,
        })),
      );
    });
  }

  /** Closes the client session if a leader is known, then stops the node. */
  async stop(): Promise<void> {
    if (this.node.metrics.value.leaderId !== null && this.node.metrics.value.runningState === "running") {
      await this.session.close(CLOSE_TIMEOUT_MS).catch(() => undefined); // if this fails, the session expires
    }
    await this.node.stop();
  }

  /** Calls `stop()` at the end of the block of an `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

/** The longest time that `stop` waits for the session to close. */
const CLOSE_TIMEOUT_MS = 500;

/** Returns the next state. Must be deterministic (no time, no randomness) and must not change its arguments. */
export type Reducer<S, A> = (state: S, action: A) => S;

/**
 * The outcome of an action. A reducer refuses an action by throwing an exception. It must refuse the same actions on
 * every node.
 */
export type Reduced = { readonly ok: true } | { readonly ok: false; readonly message: string };

/** A reducer as a state machine. */
export interface ReplicatedMachine<S, A> extends StateMachine<A, Reduced, void, S> {
  /** The state after the last batch of actions, and the index of the last action in this batch. */
  readonly current: BehaviorSubject<{ readonly state: S; readonly index: LogIndex }>;
}

/**
 * Makes the state machine of a `ReplicatedStore`.
 * @param codec encodes the whole state in one step, which blocks the thread. Without a codec, the state must be plain
 * data. The machine then applies `Object.freeze` to every state, including `initial`, and writes and reads snapshots a
 * slice at a time.
 * @throws {EncodingError} if there is no codec and `initial` is not plain data.
 */
export function replicatedMachine<S, A>(reducer: Reducer<S, A>, initial: S, codec?: Codec<S>): ReplicatedMachine<S, A> {
  if (codec === undefined) freezeState(initial);
  const current = new BehaviorSubject({ state: initial, index: 0 });
  return {
    current,
    apply(batch: readonly Committed<A>[]): Reduced[] {
      let { state, index } = current.value;
      const results = batch.map((action): Reduced => {
        index = action.index;
        try {
          const next = checkedState(reducer(state, action.command));
          state = codec === undefined ? freezeState(next, state) : next;
          return { ok: true };
        } catch (error) {
          return { ok: false, message: messageOf(error) };
        }
      });
      current.next({ state, index });
      return results;
    },
    query: () => current.value.state,
    snapshot() {
      const { state, index } = current.value;
      // With a custom codec the state is not frozen, so it must be encoded now, before the reducer can change it.
      return withIndex(index, codec === undefined ? encodeInSlices(state) : [encodeToBytes(codec, state)]);
    },
    async restore(chunks: AsyncIterable<Uint8Array>) {
      const reader = new ByteReader(chunks);
      try {
        await reader.need(8);
        const index = reader.count();
        const rest = reader.rest();
        const state = codec === undefined ? ((await decodeFrozen(rest)) as S) : codec.decode(await allBytes(rest));
        current.next({ state, index });
      } finally {
        await reader.close();
      }
    },
    reset: () => current.next({ state: initial, index: 0 }),
  };
}

/** @throws {TypeError} if the reducer returned `undefined` or a promise. */
function checkedState<S>(state: S): S {
  if (state === undefined)
    throw new TypeError("it returned undefined; return a state for every action, and null for an empty state");
  if (typeof (state as Partial<PromiseLike<unknown>> | null)?.then !== "function") return state;
  Promise.resolve(state).catch(() => undefined); // an unhandled rejection would end the process of every node
  throw new TypeError("it returned a promise; a reducer must not be async");
}

/** A snapshot consists of the index of the last action, as a float64, and the encoded state. */
async function* withIndex(index: LogIndex, state: Iterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setFloat64(0, index);
  yield bytes;
  yield* state;
}

async function allBytes(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  for await (const chunk of chunks) parts.push(chunk);
  return concatBytes(parts);
}
