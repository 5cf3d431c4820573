import type { Codec } from "../../base/ports.js";
import type { LogId, LogIndex } from "../../core/entry.js";
import { Journal } from "../coordination/pipes/journal.js";
import type { Row } from "../coordination/pipes/rows.js";
import type { Timer } from "../coordination/timer-table.js";
import { TransitionFeed } from "../transition-feed.js";
import { attribute, type Draft, idOf } from "../transitions.js";
import type { StoreEntry } from "./replicated-machine.js";
import { copyOf } from "./unchecked-state.js";

/** An action that is being applied. Each part is null if nobody wants it. */
export interface Begun<S, A> {
  readonly entry: LogId;
  readonly transition: Draft<S, A> | null;
  readonly row: Row | null;
}

/** Tells `store.transitions` and the journal of the pipes what a reducer does. */
export class TransitionRecorder<S, A> {
  readonly feed = new TransitionFeed<S, A>();
  readonly journal = new Journal();

  /** @param frozenState returns the present state; undefined if the next action may change that in place. */
  constructor(
    private readonly frozenState: () => S | undefined,
    private readonly codec: Codec<A>,
  ) {}

  get isWanted(): boolean {
    return this.feed.isObserved || this.journal.hasPipes;
  }

  /** Call it before the reducer, which may change the action. */
  begin(entry: StoreEntry<A>, nth: number, timer?: Timer): Begun<S, A> {
    return {
      entry,
      transition: this.feed.isObserved ? this.transitionOf(entry, nth, timer) : null,
      row: this.journal.hasPipes ? this.rowOf(entry, nth, timer) : null,
    };
  }

  end({ entry, transition, row }: Begun<S, A>, refusal?: string): void {
    if (row !== null) this.journal.add(entry, refusal === undefined ? row : { ...row, refusal });
    if (transition !== null) this.note(transition, refusal);
  }

  noteMigration(entry: LogId, before: S | undefined): void {
    const { index } = entry;
    if (this.journal.hasPipes) this.journal.add(entry, { index, nth: 1, origin: "migration", time: 0 });
    this.noteReplacement({ id: idOf(index, 1), index, origin: "migration" }, before);
  }

  /** The pipes have missed no action, so the journal gets no row. */
  noteSnapshot(index: LogIndex, before: S | undefined): void {
    this.noteReplacement({ id: idOf(index), index, origin: "snapshot" }, before);
  }

  /** Call it once the store shows the state after the batch. */
  publish(): void {
    this.feed.publish();
    this.journal.publish();
  }

  private transitionOf({ index, command, entryContext, user }: StoreEntry<A>, nth: number, timer?: Timer): Draft<S, A> {
    const before = this.frozenState();
    // A state that is not frozen may take in a part of the action, and change it later.
    const action = before === undefined ? copyOf(command) : command;
    const transition: Draft<S, A> = { id: idOf(index, nth), index, origin: originOf(timer), action };
    if (timer !== undefined) transition.timer = timer.name;
    attribute(transition, entryContext?.user ?? user, entryContext?.now);
    if (before !== undefined) transition.before = before;
    return transition;
  }

  private rowOf({ index, command, entryContext, user, logged }: StoreEntry<A>, nth: number, timer?: Timer): Row {
    const now = entryContext?.now ?? 0;
    return {
      index,
      nth,
      origin: originOf(timer),
      time: now || (logged?.wallTime ?? 0),
      hasNow: now !== 0,
      hasCustomCodec: logged?.actionBytes !== undefined,
      action: timer?.payload ?? logged?.actionBytes ?? this.codec.encode(command),
      value: undefined,
      user: entryContext?.user ?? user,
      timer: timer?.name,
      refusal: undefined,
    };
  }

  private noteReplacement(transition: Draft<S, A>, before: S | undefined): void {
    this.feed.latest = transition.index;
    if (this.feed.isObserved) this.note(before === undefined ? transition : { ...transition, before });
  }

  /** Ends a transition with the present state. */
  private note(transition: Draft<S, A>, refusal?: string): void {
    const after = this.frozenState();
    if (after !== undefined) transition.after = after;
    if (refusal !== undefined) transition.refusal = refusal;
    this.feed.note(transition);
  }
}

function originOf(timer: Timer | undefined): "dispatch" | "timer" | "will" {
  if (timer === undefined) return "dispatch";
  return timer.wasWill === true ? "will" : "timer";
}
