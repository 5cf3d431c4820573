import { BehaviorSubject } from "rxjs";
import { ByteReader, concatBytes } from "../base/chunks.js";
import { messageOf } from "../base/errors.js";
import { type Codec, type Committed, encodeToBytes, type StateMachine } from "../base/ports.js";
import { decodeFrozen, encodeInSlices, msgpackCodec } from "../codec/index.js";
import { freezeWithPrototypes, PROTOTYPE_FORMAT } from "../codec/prototypes.js";
import type { LogIndex } from "../core/entry.js";
import { StateGuard } from "./unchecked-state.js";

/** Returns the next state. Must be deterministic (no time, no randomness) and must not change its arguments. */
export type Reducer<S, A> = (state: S, action: A) => S;

/**
 * The outcome of an action. A reducer refuses an action by throwing an exception. It must refuse the same actions on
 * every node.
 */
export type Reduced =
  | {
      readonly ok: true;
      /**
       * What the store's `result` function has returned, as MessagePack. Missing if the store has no such function, or
       * if the function has failed.
       * @internal
       */
      readonly result?: Uint8Array;
    }
  | { readonly ok: false; readonly message: string };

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
  return storeMachine({ reducer, initial, stateCodec: codec });
}

interface StoreMachineOptions<S, A> {
  readonly reducer: Reducer<S, A>;
  readonly initial: S;
  readonly stateCodec?: Codec<S> | undefined;
  readonly result?: ((state: S, action: A, previous: S) => unknown) | undefined;
}

/** What a dispatch needs besides the replicated outcome of its action. */
export interface LocalOutcomes {
  /** Null if the store has no `result` function. */
  readonly resultCodec: Codec<unknown> | null;
  /**
   * The latest exceptions of the reducer and of `result`, by the index of the action. They are no part of the
   * replicated state: a stack differs from node to node.
   */
  readonly exceptions: ReadonlyMap<LogIndex, unknown>;
  /** The highest format of rxraft that matters to the actions. They get it as soon as the cluster has agreed on it. */
  readonly format: number;
  /** True if every state is deeply frozen plain data. */
  readonly isFrozen: boolean;
  /** A key drops a large result, and then says that its action has taken effect. So a refusal must never be large. */
  readonly shortenedForKey: (outcome: Reduced) => Reduced;
}

/** From this format on, the state may contain a `Buffer`. An older action that returns one stays refused. */
const BUFFER_FORMAT = 1;

/** One frozen object for all actions, so that the session table encodes it only once. */
const ACCEPTED: Reduced = Object.freeze({ ok: true });

/** The characters of a refusal that are kept with its key. They are replicated state, so a change needs a new format. */
const KEPT_MESSAGE = 1_000;

/** A batch begins by dropping the oldest exceptions beyond this number. A retry may still ask for the others. */
const KEPT_EXCEPTIONS = 1_000;

/** Like `replicatedMachine`, with a result for each action. */
export function storeMachine<S, A>(options: StoreMachineOptions<S, A>): ReplicatedMachine<S, A> & LocalOutcomes {
  const { reducer, stateCodec: codec, result } = options;
  const initial = codec === undefined ? freezeWithPrototypes(options.initial) : options.initial;
  const current = new BehaviorSubject({ state: initial, index: 0 });
  const resultCodec = msgpackCodec<unknown>();
  const exceptions = new Map<LogIndex, unknown>();
  const guard = codec === undefined ? new StateGuard() : null;

  const checked = (state: S, previous: S, { format = 0 }: Committed<A>): S => {
    checkedState(state);
    if (guard === null) return state;
    if (format >= PROTOTYPE_FORMAT) return guard.checkedOrCopied(state, previous);
    return guard.checked(state, previous, format >= BUFFER_FORMAT);
  };

  /** Encodes the result at once. So every attempt of a dispatch gets the same copy, which shares nothing with the state. */
  const accepted = (state: S, { index, command }: Committed<A>, previous: S): Reduced => {
    if (result === undefined) return ACCEPTED;
    try {
      return { ok: true, result: resultCodec.encode(synchronous(result(state, command, previous), "`result`")) };
    } catch (error) {
      exceptions.set(index, error);
      return ACCEPTED;
    }
  };

  return {
    current,
    resultCodec: result === undefined ? null : resultCodec,
    exceptions,
    format: codec === undefined ? PROTOTYPE_FORMAT : 0,
    isFrozen: codec === undefined,
    shortenedForKey: (outcome) =>
      outcome.ok ? outcome : { ok: false, message: outcome.message.slice(0, KEPT_MESSAGE) },
    apply(batch: readonly Committed<A>[]): Reduced[] {
      dropOldest(exceptions, KEPT_EXCEPTIONS);
      let { state, index } = current.value;
      const outcomes = batch.map((action): Reduced => {
        if (action.isUnchecked !== true) guard?.freeze(state);
        else if (guard !== null) state = guard.thawed(state);
        const previous = state;
        index = action.index;
        try {
          const next = reducer(previous, action.command);
          state = action.isUnchecked === true ? next : checked(next, previous, action);
        } catch (error) {
          exceptions.set(index, error);
          return { ok: false, message: messageOf(error) };
        }
        return accepted(state, action, previous);
      });
      current.next({ state, index });
      return outcomes;
    },
    query: () => current.value.state,
    snapshot() {
      const { state, index } = current.value;
      guard?.freeze(state);
      // With a custom codec the state is not frozen, so it must be encoded now, before the reducer can change it.
      return withIndex(index, codec === undefined ? encodeInSlices(state, true) : [encodeToBytes(codec, state)]);
    },
    async restore(chunks: AsyncIterable<Uint8Array>) {
      const reader = new ByteReader(chunks);
      try {
        await reader.need(8);
        const index = reader.count();
        const rest = reader.rest();
        const state = codec === undefined ? ((await decodeFrozen(rest)) as S) : codec.decode(await allBytes(rest));
        guard?.reset();
        current.next({ state, index });
      } finally {
        await reader.close();
      }
    },
    reset() {
      guard?.reset();
      current.next({ state: initial, index: 0 });
    },
  };
}

/** @throws {TypeError} if the reducer returned `undefined` or a promise. */
function checkedState<S>(state: S): S {
  if (state === undefined)
    throw new TypeError("it returned undefined; return a state for every action, and null for an empty state");
  return synchronous(state, "a reducer");
}

/** @throws {TypeError} if `value` is a promise. */
function synchronous<T>(value: T, returnedBy: string): T {
  if (typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then !== "function") return value;
  Promise.resolve(value).catch(() => undefined); // an unhandled rejection would end the process of every node
  throw new TypeError(`it returned a promise; ${returnedBy} must not be async`);
}

function dropOldest<K>(map: Map<K, unknown>, keep: number): void {
  for (const key of map.keys()) {
    if (map.size <= keep) return;
    map.delete(key);
  }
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
