import { decodeFrozenAtOnce, keepingBuffers, lenientCommandCodec, msgpackCodec } from "../../base/codec/index.js";
import { BUFFER_FORMAT, PROTOTYPE_FORMAT } from "../../base/formats.js";
import type { Codec, Committed } from "../../base/ports.js";
import type { Warn } from "../../base/warning.js";
import type { LogId, LogIndex } from "../../core/entry.js";
import type { BugWarnings } from "../bug-warnings.js";
import { Contexts, type ReducerContext, TIMER_BYTES } from "../context.js";
import { type Timer, TimerTable } from "../coordination/timer-table.js";
import { parksByEarlierRule } from "../earlier-bug-rule.js";
import { kindOfException } from "../exceptions.js";
import { RecentExceptions } from "../recent-exceptions.js";
import { refusalMessageOf, safeRefusalOf } from "../refusal-message.js";
import type { StateChange } from "./changes.js";
import { checkedState, synchronous } from "./checked-state.js";
import type { Evolution, Program } from "./evolution.js";
import { LostWriteError, type LostWrites } from "./lost-writes.js";
import type { Reduced, StoreEntry } from "./replicated-machine.js";
import { restoredCopyOf } from "./restored-copy.js";
import { type Begun, TransitionRecorder } from "./transition-recorder.js";
import { copyOf, StateGuard } from "./unchecked-state.js";

export interface ReducerOptions<S, A> extends Program<S, A> {
  readonly result?: ((state: S, action: A, previous: S) => unknown) | undefined;
  /** True if the reducer, and each `before`, gets a `ReducerContext`. */
  readonly context?: boolean | undefined;
  /** Lets a test look at each action of a frozen state, once the reducer has accepted or refused it. */
  readonly onReduced?: ((run: ReducerRun<S>) => void) | undefined;
}

export interface ReducerRun<S = unknown> {
  readonly action: Committed<unknown>;
  readonly previous: S;
  /** Undefined if the reducer has refused the action. */
  readonly next: S | undefined;
  /** Runs the reducer with this action on another state, without any effect. */
  readonly rerun: (state: S) => S;
}

type AnyReducer<S, A> = (state: S, action: A, context?: ReducerContext<A>) => S;

/** One frozen object for all actions, so that the session table encodes it only once. */
export const ACCEPTED: Reduced = Object.freeze({ ok: true });

/** The state and the timers of a store, and how an action, a firing of timers or a migration changes them. */
export class ReducerState<S, A> {
  /** The state in the shape that the log has given it. Unlike that of `stored()`, it may not be frozen yet. */
  state: S;
  /** The entry that has changed the state last. */
  index: LogIndex = 0;
  readonly timers = new TimerTable(TIMER_BYTES);
  readonly contexts: Contexts<A>;
  readonly recorder: TransitionRecorder<S, A>;
  readonly resultCodec: Codec<unknown>;
  readonly exceptions = new RecentExceptions();
  /** Null until the store is open, because a replayed action has no caller. */
  lostWrites: LostWrites | null = null;
  private readonly guard: StateGuard;

  constructor(
    readonly options: ReducerOptions<S, A>,
    readonly evolution: Evolution<S, A>,
    warn: Warn,
    readonly bugs: BugWarnings,
  ) {
    const actionCodec = keepingBuffers(lenientCommandCodec<A>(), () => evolution.isStrict);
    this.contexts = new Contexts(this.timers, actionCodec);
    this.recorder = new TransitionRecorder(() => this.frozenState(), actionCodec);
    this.resultCodec = keepingBuffers(msgpackCodec(), () => evolution.isStrict);
    this.guard = new StateGuard(warn);
    this.state = options.initial;
  }

  reduce(action: StoreEntry<A>): Reduced {
    const transition = this.beginTransition(action, 1);
    const version = this.begin(action);
    const previous = this.state;
    try {
      this.state = this.nextState(action, version);
    } catch (error) {
      this.exceptions.set(this.index, error);
      const refusal = safeRefusalOf(error, this.index);
      if (transition !== null) this.recorder.end(transition, refusal);
      const message = this.evolution.isStrict ? refusal : refusalMessageOf(error);
      this.bugs.note(error, "the reducer", "action", this.index);
      return { ok: false, message };
    }
    if (transition !== null) this.recorder.end(transition);
    this.evolution.noteAccepted(action.version ?? 0);
    const outcome = this.accepted(action, previous, version);
    if (typeof previous === "object" && this.lostWrites?.isSuspect(action.command, previous, this.state) === true)
      this.findLostWrite(this.lostWrites, action, previous, version);
    return outcome;
  }

  /** See `StoreMember.toldOutcome`. The stored outcome of an earlier format has the text of a bug. */
  toldOutcome(outcome: Reduced, index: LogIndex): Reduced {
    if (!this.exceptions.has(index)) return outcome;
    const error = this.exceptions.get(index);
    if (error instanceof LostWriteError) return { ok: false, message: error.message };
    return outcome.ok ? outcome : { ok: false, message: safeRefusalOf(error, index) };
  }

  /** Even if nothing is due, the entry counts as a change. Otherwise the index would depend on this node's `initial`. */
  fire(entry: Required<StoreEntry<A>>, fired: A[]): Reduced {
    const { term, format, firing, entryContext } = entry;
    this.begin(entry);
    this.timers.fire(firing, this.index, entryContext.now, (timer) => {
      const action = { index: this.index, term, command: this.contexts.actionOf(timer), format, entryContext };
      fired.push(action.command);
      const transition = this.beginTransition(action, fired.length, timer);
      try {
        this.state = this.nextState(action, this.begin(action), timer.user);
      } catch (error) {
        if (this.parks(error, timer, firing)) {
          this.bugs.noteParked(error, "the reducer", timer.name);
          return "park";
        }
        const refusal = safeRefusalOf(error, this.index);
        if (transition !== null) this.recorder.end(transition, refusal);
        this.bugs.note(error, "the reducer", "timer", this.index);
        return { refusal };
      }
      if (transition !== null) this.recorder.end(transition);
      return undefined;
    });
    return ACCEPTED;
  }

  change(entry: StateChange, at: LogId): Reduced {
    const before = this.frozenState();
    const changed = this.evolution.apply(entry, this.stored().state, this.timers, this.index, at.index);
    if (changed === null) return ACCEPTED;
    if (changed.state !== this.state) this.guard.reset();
    // An `initial` that follows actions brings the leader's state, as a snapshot does.
    const isReplaced = this.index > 0 && changed.state !== this.state;
    [this.state, this.index] = [changed.state, at.index];
    if (entry.type === "migrate") {
      this.recorder.noteMigration(at, before);
      this.timers.unpark();
    } else if (isReplaced) this.recorder.noteSnapshot(this.index, before);
    if (entry.type === "initial" && entry.state !== null)
      this.timers.restore(entry.timers === undefined ? [] : (decodeFrozenAtOnce(entry.timers) as Timer[]));
    return ACCEPTED;
  }

  /** Call it before the first entry of `STRICT_FORMAT`. Before any entry, the state is `initial`, which has passed its rules. */
  becomeStrict(): void {
    this.evolution.becomeStrict();
    if (this.index === 0 || !this.evolution.formOf().isFrozen) return;
    const before = this.stored().state;
    this.replace(restoredCopyOf(before), this.index);
    this.recorder.noteSnapshot(this.index, before);
  }

  stored(): { readonly state: S; readonly index: LogIndex } {
    this.guard.freeze(this.state);
    return { state: this.state, index: this.index };
  }

  /** Undefined if the next action may change the state in place. */
  frozenState(): S | undefined {
    this.guard.freeze(this.state);
    return this.evolution.formOf().isFrozen ? this.state : undefined;
  }

  /** Takes the state of a snapshot, or `initial`. */
  replace(state: S, index: LogIndex): void {
    this.state = state;
    this.index = index;
    this.guard.reset();
  }

  private parks(error: unknown, timer: Timer, firing: { readonly parks: boolean }): boolean {
    if (this.evolution.isStrict) return kindOfException(error) !== "refusal";
    // A member that has not heard of the format yet may still propose an older entry.
    return (firing.parks || timer.retry !== undefined) && parksByEarlierRule(error);
  }

  private findLostWrite(lostWrites: LostWrites, action: StoreEntry<A>, previous: S, version: number): void {
    if (!this.isFrozenFor(action)) return;
    const lost = lostWrites.check(action.command, previous, this.rerunOf(action, version));
    if (lost === null) return;
    this.exceptions.set(this.index, lost);
    this.bugs.note(lost, "the reducer", "action", this.index);
  }

  private isFrozenFor(action: StoreEntry<A>): boolean {
    return this.evolution.formOf().isFrozen && action.isUnchecked !== true;
  }

  private rerunOf({ command, entryContext, index }: StoreEntry<A>, version: number): (state: S) => S {
    const reducer = this.reducerOf(version);
    const action = copyOf(command); // the reducer may change it
    if (this.options.context !== true || entryContext === undefined) return (state) => reducer(state, copyOf(action));
    return (state) => reducer(state, copyOf(action), this.contexts.inert(entryContext, index));
  }

  private reducerOf(version: number): AnyReducer<S, A> {
    return (this.evolution.migrationFrom(version)?.before ?? this.options.reducer) as AnyReducer<S, A>;
  }

  private beginTransition(action: StoreEntry<A>, nth: number, timer?: Timer): Begun<S, A> | null {
    this.recorder.feed.latest = action.index;
    if (!this.recorder.isWanted) return null;
    this.state = this.evolution.begun(this.state);
    return this.recorder.begin(action, nth, timer);
  }

  /** Call it before each action. Returns the version whose reducer applies. */
  private begin(action: Committed<A>): number {
    this.state = this.evolution.begun(this.state);
    if (!this.evolution.formOf().isFrozen) this.evolution.forgetTrial();
    else if (action.isUnchecked === true) this.state = this.guard.thawed(this.state);
    else this.guard.freeze(this.state);
    this.index = action.index;
    return Math.max(this.evolution.version, action.version ?? 0);
  }

  /** @param payer the user whose share the action's timers take. @throws what refuses the action. */
  private nextState(action: StoreEntry<A>, version: number, payer?: string): S {
    const { onReduced } = this.options;
    if (onReduced === undefined || !this.isFrozenFor(action)) return this.invoke(action, version, payer);
    const rerun = this.rerunOf(action, version);
    let next: S | undefined;
    try {
      return (next = this.invoke(action, version, payer));
    } finally {
      onReduced({ action, previous: this.state, next, rerun });
    }
  }

  private invoke(action: StoreEntry<A>, version: number, payer?: string): S {
    const reducer = this.reducerOf(version);
    const { command, entryContext } = action;
    if (this.options.context !== true || entryContext === undefined)
      return this.checked(reducer(this.state, command), this.state, action);
    const work = (context: ReducerContext<A>): S =>
      this.checked(reducer(this.state, command, context), this.state, action);
    return this.contexts.run(entryContext, action.index, payer ?? entryContext.user, work);
  }

  private checked(next: S, previous: S, { format = 0, isUnchecked }: Committed<A>): S {
    if (isUnchecked === true) return next;
    checkedState(next, "a reducer");
    if (!this.evolution.formOf().isFrozen) return next;
    if (format >= PROTOTYPE_FORMAT) return this.guard.checkedOrCopied(next, previous);
    return this.guard.checked(next, previous, format >= BUFFER_FORMAT);
  }

  /** Encodes the result at once. So every attempt of a dispatch gets the same copy, which shares nothing with the state. */
  private accepted(action: Committed<A>, previous: S, previousVersion: number): Reduced {
    const { result } = this.options;
    if (result === undefined) return ACCEPTED;
    try {
      const value = this.evolution.resultOf(result, this.state, action.command, previous, previousVersion);
      return { ok: true, result: this.resultCodec.encode(synchronous(value, "`result`")) };
    } catch (error) {
      this.exceptions.set(this.index, error);
      this.bugs.note(error, "`result`", "result", this.index);
      return ACCEPTED;
    }
  }
}
