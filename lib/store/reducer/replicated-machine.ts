import type { BehaviorSubject } from "rxjs";
import { ByteReader } from "../../base/chunks.js";
import { type Comparable, NotYetComparable, type Page, StablePage } from "../../base/comparable.js";
import { BUFFER_FORMAT, PROTOTYPE_FORMAT } from "../../base/formats.js";
import type { Codec, Committed, StateMachine } from "../../base/ports.js";
import { type Warn, warn } from "../../base/warning.js";
import { digestOf } from "../../base/codec/digest.js";
import { decodeFrozenAtOnce, msgpackCodec } from "../../base/codec/index.js";
import { freezeWithPrototypes } from "../../base/codec/prototypes.js";
import { stablePage } from "../../node/comparison/sample.js";
import type { PipeStep } from "../coordination/pipes/commands.js";
import { type Timer, TimerTable } from "../coordination/timer-table.js";
import type { LogId, LogIndex } from "../../core/entry.js";
import { warnerOf } from "../../events/warnings.js";
import { BugWarnings } from "../bug-warnings.js";
import { checkedState, synchronous } from "./checked-state.js";
import { Contexts, type EntryContext, type ReducerContext, TIMER_BYTES } from "../context.js";
import type { StateChange } from "./changes.js";
import { Evolution, type Program } from "./evolution.js";
import { ShownState } from "./shown-state.js";
import { ReducerMigrator } from "./migrator.js";
import { ActionGaps } from "../sessions/action-gaps.js";
import type { Hosting } from "../sessions/hosting.js";
import { Refusals } from "../sessions/refusals.js";
import { RecentExceptions } from "../recent-exceptions.js";
import { refusalMessageOf } from "../refusal-message.js";
import { type Head, MERE_INITIAL, readHead, withHead } from "./snapshot-head.js";
import type { TransitionFeed } from "../transition-feed.js";
import { type Begun, TransitionRecorder } from "./transition-recorder.js";
import { StateGuard } from "./unchecked-state.js";

/** Returns the next state. Must be deterministic (no time, no randomness) and must not change its arguments. */
export type Reducer<S, A> = (state: S, action: A) => S;

type AnyReducer<S, A> = (state: S, action: A, context?: ReducerContext<A>) => S;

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

interface StoreMachineOptions<S, A> extends Program<S, A> {
  readonly result?: ((state: S, action: A, previous: S) => unknown) | undefined;
  /** True if the reducer, and each `before`, gets a `ReducerContext`. */
  readonly context?: boolean | undefined;
  readonly comparable?: ((state: S, from?: unknown) => Page) | undefined;
  /** True if the node writes `initial` and the migrations into the log. No code of the application may see its commands. */
  readonly logsInitial?: boolean;
  readonly probe?: Probe | undefined;
}

/**
 * Lets a test watch each action. It must call `apply` once, and return its result. For an entry that fires timers,
 * `command` is a list, which has their actions after the call.
 */
export type Probe = <T>(action: StoreEntry<unknown>, apply: () => T, machine: { comparable: Comparable }) => T;

/** What `withSessions` passes to the machine of a store: an action, a step of a pipe, or a change or a firing with no `command`. */
export interface StoreEntry<A> extends Committed<A> {
  readonly change?: StateChange;
  /** `silent` has the sessions whose wills are due. */
  readonly firing?: { readonly limit: number; readonly silent: readonly LogIndex[] };
  /** Missing for an action if the reducer gets no context. */
  readonly entryContext?: EntryContext;
  /** Who has dispatched an action that has no `entryContext`. */
  readonly user?: string;
  readonly pipe?: PipeStep;
  /** What the journal needs of an action's command; see `keepActionBytes`. Missing in a store that has never had a pipe. */
  logged?: { readonly wallTime?: number; readonly actionBytes?: Uint8Array };
}

/** What `withSessions` and a `ReducerMigrator` need of the machine of a store. */
export interface Evolving<S = unknown, A = unknown> extends Pick<ReplicatedMachine<S, A>, "current"> {
  readonly evolution: Evolution<S, A>;
  readonly timers: TimerTable;
  readonly hasContext: boolean;
  /** See `Migrator.timelessAt`. */
  timelessAt(): LogIndex;
  /** The state in the shape that the log has given it. */
  stored(): { readonly state: S; readonly index: LogIndex };
  comparable: Comparable;
  /** See `Migrator.comparableAfter`. */
  comparableAfter(migration: number): Comparable;
}

/** What a dispatch needs besides the replicated outcome of its action. */
export interface LocalOutcomes {
  /** Null if the store has no `result` function. */
  readonly resultCodec: Codec<unknown> | null;
  /**
   * The latest exceptions of the reducer and of `result`, by the index of the action. They are no part of the
   * replicated state: a stack differs from node to node.
   */
  readonly exceptions: Pick<ReadonlyMap<LogIndex, unknown>, "has" | "get" | "size">;
  /** The highest format of rxraft that matters to the actions. They get it as soon as the cluster has agreed on it. */
  readonly format: number;
  /** True if every state is deeply frozen plain data. */
  readonly isFrozen: boolean;
  /** See the option `context`. */
  readonly hasContext: boolean;
  readonly hosting: Hosting<Reduced>;
  readonly transitions: Pick<TransitionFeed<unknown, unknown>, "values" | "beginWith">;
}

/** One frozen object for all actions, so that the session table encodes it only once. */
const ACCEPTED: Reduced = Object.freeze({ ok: true });

/** Like `replicatedMachine`, with a result for each action, and with migrations. */
export function storeMachine<S, A>(
  options: StoreMachineOptions<S, A>,
): ReplicatedMachine<S, A> & LocalOutcomes & Evolving<S, A> {
  const { stateCodec, result, comparable, probe, context: hasContext = false } = options;
  const initial = stateCodec === undefined ? freezeWithPrototypes(options.initial) : options.initial;
  const isFrozen = stateCodec === undefined;
  /** Once the machine has a node, its warnings are events of that node, too. */
  let warner: Warn = warn;
  const warnOfMachine: Warn = (...warning) => warner(...warning);
  const guard = new StateGuard(warnOfMachine);
  const evolution = new Evolution({ ...options, initial }, options.logsInitial === true, warnOfMachine);
  const shown = new ShownState(evolution);
  const resultCodec = msgpackCodec<unknown>();
  const exceptions = new RecentExceptions();
  const bugs = new BugWarnings();
  const timers = new TimerTable(TIMER_BYTES);
  const contexts = new Contexts<A>(timers);
  const recorder = new TransitionRecorder<S, A>(() => frozenState());
  const { journal } = recorder;
  /** The state in the shape that the log has given it, and the entry that has changed it last. */
  let state = initial;
  let index = 0;
  /** The state that `reset` has dropped, until a snapshot takes its place. */
  let dropped: S | undefined;

  const checked = (next: S, previous: S, { format = 0, isUnchecked }: Committed<A>): S => {
    if (isUnchecked === true) return next;
    checkedState(next, "a reducer");
    if (!evolution.formOf().isFrozen) return next;
    if (format >= PROTOTYPE_FORMAT) return guard.checkedOrCopied(next, previous);
    return guard.checked(next, previous, format >= BUFFER_FORMAT);
  };

  /** Encodes the result at once. So every attempt of a dispatch gets the same copy, which shares nothing with the state. */
  const accepted = (action: Committed<A>, previous: S, previousVersion: number): Reduced => {
    if (result === undefined) return ACCEPTED;
    try {
      const value = evolution.resultOf(result, state, action.command, previous, previousVersion);
      return { ok: true, result: resultCodec.encode(synchronous(value, "`result`")) };
    } catch (error) {
      exceptions.set(index, error);
      bugs.note(error, "`result`", "result", index);
      return ACCEPTED;
    }
  };

  /** Call it before each action. Returns the version whose reducer applies. */
  const begin = (action: Committed<A>): number => {
    state = evolution.begun(state);
    if (!evolution.formOf().isFrozen) evolution.forgetTrial();
    else if (action.isUnchecked === true) state = guard.thawed(state);
    else guard.freeze(state);
    index = action.index;
    return Math.max(evolution.version, action.version ?? 0);
  };

  /** @param payer the user whose share the action's timers take. @throws what refuses the action. */
  const nextState = (action: StoreEntry<A>, version: number, payer?: string): S => {
    const reducer = (evolution.migrationFrom(version)?.before ?? options.reducer) as AnyReducer<S, A>;
    const { command, entryContext } = action;
    if (!hasContext || entryContext === undefined) return checked(reducer(state, command), state, action);
    const work = (context: ReducerContext<A>): S => checked(reducer(state, command, context), state, action);
    return contexts.run(entryContext, action.index, payer ?? entryContext.user, work);
  };

  const reduce = (action: StoreEntry<A>): Reduced => {
    const transition = beginTransition(action, 1);
    const version = begin(action);
    const previous = state;
    try {
      state = nextState(action, version);
    } catch (error) {
      exceptions.set(index, error);
      if (transition !== null) recorder.end(transition, { error });
      const message = refusalMessageOf(error);
      bugs.note(error, "the reducer", "action", index);
      return { ok: false, message };
    }
    if (transition !== null) recorder.end(transition);
    evolution.noteAccepted(action.version ?? 0);
    return accepted(action, previous, version);
  };

  /** Even if nothing is due, the entry counts as a change. Otherwise the index would depend on this node's `initial`. */
  const fire = (entry: Required<StoreEntry<A>>, fired: A[]): Reduced => {
    const { term, firing, entryContext } = entry;
    begin(entry);
    timers.fire(firing, index, entryContext.now, (timer) => {
      const action = { index, term, command: contexts.actionOf(timer), format: PROTOTYPE_FORMAT, entryContext };
      fired.push(action.command);
      const transition = beginTransition(action, fired.length, timer);
      try {
        state = nextState(action, begin(action), timer.user);
      } catch (error) {
        if (transition !== null) recorder.end(transition, { error });
        bugs.note(error, "the reducer", "timer", index);
        throw error;
      }
      if (transition !== null) recorder.end(transition);
    });
    return ACCEPTED;
  };

  const beginTransition = (action: StoreEntry<A>, nth: number, timer?: Timer): Begun<S, A> | null => {
    recorder.feed.latest = action.index;
    if (!recorder.isWanted) return null;
    state = evolution.begun(state);
    return recorder.begin(action, nth, timer);
  };

  /** Undefined if the next action may change the state in place. */
  const frozenState = (): S | undefined => {
    guard.freeze(state);
    return evolution.formOf().isFrozen ? state : undefined;
  };

  const applyEntry = (entry: StoreEntry<A>): Reduced => {
    if (entry.pipe !== undefined) {
      journal.apply(entry, entry.pipe);
      return ACCEPTED;
    }
    if (entry.change !== undefined) return change(entry.change, entry);
    if (entry.firing === undefined)
      return probe === undefined ? reduce(entry) : probe(entry, () => reduce(entry), machine);
    const fired: A[] = [];
    const fireAll = (): Reduced => fire(entry as Required<StoreEntry<A>>, fired);
    return probe === undefined ? fireAll() : probe({ ...entry, command: fired }, fireAll, machine);
  };

  const change = (entry: StateChange, at: LogId): Reduced => {
    const before = frozenState();
    const changed = evolution.apply(entry, stored().state, timers, index, at.index);
    if (changed === null) return ACCEPTED;
    if (changed.state !== state) guard.reset();
    // An `initial` that follows actions brings the leader's state, as a snapshot does.
    const isReplaced = index > 0 && changed.state !== state;
    [state, index] = [changed.state, at.index];
    if (entry.type === "migrate") recorder.noteMigration(at, before);
    else if (isReplaced) recorder.noteSnapshot(index, before);
    if (entry.type === "initial" && entry.state !== null)
      timers.restore(entry.timers === undefined ? [] : (decodeFrozenAtOnce(entry.timers) as Timer[]));
    return ACCEPTED;
  };

  const stored = (): { readonly state: S; readonly index: LogIndex } => {
    guard.freeze(state);
    return { state, index };
  };

  /** The option `comparable` is of this program, so it gets the state in this program's shape. */
  const pageOf = (of: S, version: number, from: unknown, ofTimers: string | undefined): Page => {
    const page =
      comparable === undefined
        ? evolution.formOf(version).pageOf(of)
        : comparable(evolution.upToDate(of, version), from);
    if (from !== undefined || ofTimers === undefined) return page;
    const { data, next, isOfAnyVersion } = stablePage(page);
    return new StablePage(data, next, isOfAnyVersion, ofTimers);
  };

  const restoreState = async (head: Head, reader: ByteReader): Promise<void> => {
    evolution.restore(head.lineage, head.version);
    [state, index] = [await evolution.formOf().restore(reader.rest()), head.index];
    timers.restore(head.timers ?? []);
    guard.reset();
    if (index > 0) recorder.noteSnapshot(index, dropped);
    shown.showRestored(state, index);
    recorder.feed.publish();
  };

  const machine: ReturnType<typeof storeMachine<S, A>> = {
    current: shown.current,
    evolution,
    timers,
    hasContext,
    timelessAt: () => contexts.timelessAt,
    stored,
    resultCodec: result === undefined ? null : resultCodec,
    exceptions,
    format: isFrozen ? PROTOTYPE_FORMAT : 0,
    isFrozen,
    transitions: recorder.feed,
    hosting: {
      timers,
      journaling: { journal },
      refusals: new Refusals(),
      actionGaps: new ActionGaps(shown.current, (entry) => (entry.change ?? entry.firing ?? entry.pipe) === undefined),
      evolves: true,
      needsStamp: hasContext ? () => true : null,
      shortened: shortenedForKey,
      gateFor: ({ node, commandCodec, versionOf }) => {
        warner = warnerOf(node.metrics);
        bugs.node = node;
        return evolution.isLogged
          ? new ReducerMigrator(node, machine as Evolving, commandCodec).asGate(versionOf)
          : null;
      },
      beforeRestore: (neededVersion) => evolution.expectSnapshot(neededVersion),
    },
    apply(batch: readonly StoreEntry<A>[]): Reduced[] {
      exceptions.trim();
      const outcomes = batch.map(applyEntry);
      timers.publish();
      const mayRepeat = batch.every((entry) => (entry.change ?? entry.pipe) !== undefined);
      if (batch.length === 0 || batch.some((entry) => entry.pipe === undefined)) shown.show(state, index, mayRepeat);
      recorder.publish();
      return outcomes;
    },
    query: () => evolution.upToDate(state),
    comparable(from) {
      evolution.requireRightBeginning();
      if (evolution.isLogged && index === 0) throw new NotYetComparable("it has applied no action yet");
      // Such a page would change if `up` is corrected, and that is no difference.
      if (comparable !== undefined && evolution.pending !== null)
        throw new NotYetComparable("it waits for a migration");
      const ofTables = journal.hasPipes ? digestOf([timers.digest, journal.comparable]).text : timers.digest;
      return pageOf(stored().state, evolution.version, from, ofTables);
    },
    comparableAfter(migration) {
      if (migration !== 0 && migration !== evolution.pending)
        throw new RangeError(`migration ${migration} is not the next one`);
      const tried = migration === 0 ? stored().state : evolution.tryNext(stored().state);
      const edits = migration !== 0 && evolution.migratesTimers ? evolution.tryTimers(timers, index) : [];
      const ofTimers = edits.length === 0 ? timers.digest : digestOf([timers.digest, edits]).text;
      return (from) => pageOf(tried, migration === 0 ? evolution.version : migration, from, ofTimers);
    },
    snapshot() {
      evolution.requireRightBeginning(); // a snapshot would keep the wrong state for good
      const view = journal.view();
      const head = {
        index: index === 0 && evolution.newest > 0 ? MERE_INITIAL : index,
        lineage: evolution.lineage,
        ...evolution.headVersion,
        ...(view && { journal: view }),
      };
      return withHead(
        timers.size === 0 ? head : { ...head, timers: timers.view() },
        evolution.formOf().slicesOf(stored().state),
      );
    },
    async restore(chunks: AsyncIterable<Uint8Array>) {
      const reader = new ByteReader(chunks);
      try {
        const head = await readHead(reader);
        if (Object.is(head.index, MERE_INITIAL)) await machine.reset();
        else await restoreState(head, reader);
        journal.restore(head.journal);
        journal.publish();
      } finally {
        dropped = undefined;
        await reader.close();
      }
    },
    reset() {
      dropped = frozenState();
      [state, index] = [initial, 0];
      guard.reset();
      evolution.reset();
      timers.restore([]);
      journal.restore(undefined);
      contexts.reset();
      shown.show(state, index, false);
    },
  };
  return machine;
}

export function shortenedForKey(outcome: Reduced, characters: number): Reduced {
  return outcome.ok ? outcome : { ok: false, message: outcome.message.slice(0, characters) };
}
