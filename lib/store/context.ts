import { noop } from "rxjs";
import { OverloadedError } from "../base/errors.js";
import type { Codec } from "../base/ports.js";
import { digestOf } from "../base/codec/digest.js";
import type { Capacity } from "./coordination/user-counts.js";
import type { WillOwner, Timer, TimerTable } from "./coordination/timer-table.js";
import type { LogIndex } from "../core/entry.js";

/**
 * The third argument of a reducer, in a store with `context: true`. It is the same on every member and in every replay.
 * `A` is the type of an action. The functions work only while the reducer runs, and a refused action changes no timer.
 */
export interface ReducerContext<A = unknown> {
  /** The time that a majority of the voters' clocks had reached when the action was proposed, in ms since 1970. It never falls. */
  readonly now: number;
  /** The `user` of the client's grant or of a member's call, as a text. Otherwise empty, as for a role and a timer. */
  readonly user: string;
  /** Stands for the store that has dispatched the action, for as long as its session lasts. 0 for a timer. */
  readonly client: number;
  /** Like `Math.random`. It is not for secrets. */
  random(this: void): number;
  /**
   * Sets a timer: the reducer gets `action` once, when `now` has reached `time`. Replaces the timer or will of that name.
   * @throws if the action is not plain data, or the timers have no room for it.
   */
  at(this: void, name: string, time: number, action: A): void;
  /** Like `at`, but makes a will: the reducer gets `action` when the client has stopped, or has been silent for 10 s. */
  whenGone(this: void, name: string, action: A): void;
  /** Removes the timer or will of that name, if there is one. */
  cancel(this: void, name: string): void;
}

/** The bytes of a reducer's timers and wills. They decide what an action does, so a change needs a new format. */
export const TIMER_BYTES: Capacity = { all: 128 << 20, ofUser: 16 << 20 };

/** What the log says of an entry, beside its action. */
export interface EntryContext {
  readonly now: number;
  readonly seed: number;
  readonly user: string;
  /** Null for a timer, and for a command without a session. */
  readonly client: WillOwner | null;
}

/** Calls a reducer with its context. */
export class Contexts<A> {
  /** See `Migrator.timelessAt`. */
  timelessAt: LogIndex = 0;
  /** `payer` is the user whose share the new timers take. Null while no reducer runs. */
  private running: { readonly entryContext: EntryContext; readonly index: LogIndex; readonly payer: string } | null =
    null;
  /** The timers of one entry share its random numbers. */
  private drawn = { index: 0, count: 0 };
  /** As it was when the latest `run` began. */
  private drawnBefore = this.drawn;

  private readonly timerCalls: Pick<ReducerContext<A>, "at" | "whenGone" | "cancel">;

  constructor(
    private readonly timers: TimerTable,
    private readonly codec: Codec<A>,
  ) {
    this.timerCalls = timerCalls<A>((call) => {
      const { entryContext, payer } = this.current(call);
      return { client: entryContext.client, payer, timers };
    }, codec);
  }

  /** If `work` throws, the timers stay as they were. */
  run<T>(entryContext: EntryContext, index: LogIndex, payer: string, work: (context: ReducerContext<A>) => T): T {
    const { now, user, client } = entryContext;
    const { random } = this;
    const { at, whenGone, cancel } = this.timerCalls;
    this.running = { entryContext, index, payer };
    this.drawnBefore = this.drawn;
    const context = { now, user, client: client?.id ?? 0, random, at, whenGone, cancel };
    if (now === 0)
      Object.defineProperty(context, "now", {
        get: () => this.noteTimeless(index),
        set: (value: unknown) => void Object.defineProperty(context, "now", { value, writable: true }),
      });
    try {
      return this.timers.attempt(() => work(context));
    } finally {
      this.running = null;
    }
  }

  /** The context of the latest `run` for running its action once more: it sets no timer, and repeats the random numbers. */
  inert({ now, user, client, seed }: EntryContext, index: LogIndex): ReducerContext<A> {
    let count = this.drawnBefore.index === index ? this.drawnBefore.count : -1;
    const random = (): number => randomOf(seed, index, (count += 1));
    return { now, user, client: client?.id ?? 0, random, at: noop, whenGone: noop, cancel: noop };
  }

  actionOf({ payload }: Timer): A {
    return this.codec.decode(payload as Uint8Array); // `set` gives each timer one
  }

  /** Call it before a replay. */
  reset(): void {
    this.drawn = { index: 0, count: 0 };
  }

  private noteTimeless(index: LogIndex): 0 {
    this.timelessAt = index;
    return 0;
  }

  private readonly random = (): number => {
    const { entryContext, index } = this.current("random");
    this.drawn = { index, count: index === this.drawn.index ? this.drawn.count + 1 : 0 };
    return randomOf(entryContext.seed, index, this.drawn.count);
  };

  private current(call: string): NonNullable<Contexts<A>["running"]> {
    if (this.running === null) throw new TypeError(`${call}() works only while the reducer runs`);
    return this.running;
  }
}

function randomOf(seed: number, index: LogIndex, count: number): number {
  const { high, low } = digestOf([seed, index, count]);
  return ((high >>> 11) * 2 ** 32 + (low >>> 0)) / 2 ** 53;
}

/** Whose timers a running action sets, and where. */
export interface TimerScope {
  readonly client: WillOwner | null;
  readonly payer: string;
  readonly timers: Pick<TimerTable, "set" | "cancel" | "capacity">;
}

/** Makes the functions of a context that set timers. @param scopeOf throws unless an action is running. */
export function timerCalls<A>(
  scopeOf: (call: string) => TimerScope,
  codec: Pick<Codec<A>, "encode">,
): Pick<ReducerContext<A>, "at" | "whenGone" | "cancel"> {
  const set = (call: string, name: string, time: number, action: A, client?: WillOwner): void => {
    const { payer: user, timers } = scopeOf(call);
    checkedName(name, call);
    if (action === undefined) throw new TypeError(`${call}() needs an action as its last argument`);
    // The copy frees the buffer that the codec shares among its results.
    const payload = codec.encode(action).slice();
    // A spread would give each timer a hidden class of its own, and slow down every look at it.
    const limit = timers.set(
      client === undefined ? { name, time, user, payload } : { name, time, client, user, payload },
    );
    if (limit === null) return;
    const resource = `bytes of the timers and wills of ${limit === "all" ? "all users" : "one user"}`;
    throw new OverloadedError(resource, timers.capacity[limit], "cancel some, or let them fire", "cluster");
  };
  return {
    at(name, time, action) {
      if (!Number.isFinite(time)) throw new TypeError("at() needs a time in ms since 1970, such as now + 1000");
      set("at", name, time, action);
    },
    whenGone(name, action) {
      const { client } = scopeOf("whenGone");
      if (client === null) throw new TypeError("whenGone() needs a client, and the action of a timer has none");
      set("whenGone", name, Infinity, action, client);
    },
    cancel: (name) => scopeOf("cancel").timers.cancel(checkedName(name, "cancel")),
  };
}

function checkedName(name: unknown, call: string): string {
  if (typeof name === "string") return name;
  throw new TypeError(`${call}() needs a text as the name of the timer`);
}
