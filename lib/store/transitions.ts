import type { LogIndex } from "../core/entry.js";

/**
 * One step of a store's state: an action, a migration, or a snapshot from the leader. A field that doesn't apply is
 * missing. `S` is the type of the state, and `A` of an action.
 */
export interface Transition<S = unknown, A = unknown> {
  /**
   * `index:nth`, where `nth` counts the transitions of the entry from 1. It is the same on every member, and in a pipe.
   * That of a snapshot is its index alone. A store always sets it.
   */
  readonly id?: string;
  /** The entry in the log. Timers that fire together share one. A snapshot has that of the last change in it. */
  readonly index: LogIndex;
  readonly origin: "dispatch" | "timer" | "will" | "migration" | "snapshot";
  /** Missing for a migration, a snapshot, and the plain SQL of `d1Of` and `rxraft sql`. */
  readonly action?: A;
  /** The name of the timer or will. */
  readonly timer?: string;
  /** The `user` of the client's grant or of a member's call. Otherwise missing, as for a role, a timer and a will. */
  readonly user?: string;
  /** The `now` that the action has got, in ms since 1970. A reducer has one only with `context: true`. */
  readonly now?: number;
  /** What a declared transaction has returned. That of a timer must be plain data, and without a pipe at most 4 KiB. */
  readonly value?: unknown;
  /** The message of the exception that has refused the action. */
  readonly refusal?: string;
  /**
   * The `after` of the previous transition. Only a reducer without a `stateCodec` has the two. Until a migration is
   * applied, they have the shape of the version before it.
   */
  readonly before?: S;
  readonly after?: S;
  /**
   * What a transaction of `openDatabase` has written, or the text of a migration of SQLite. `changes` counts a
   * statement's rows; `error` is SQLite's code, if the statement has failed and the transaction has caught that.
   */
  readonly statements?: readonly {
    readonly text: string;
    readonly values: readonly unknown[];
    readonly changes?: number;
    readonly error?: string;
  }[];
}

/** A transition that is being built. */
export type Draft<S, A> = { -readonly [K in keyof Transition<S, A>]: Transition<S, A>[K] };

/** @param nth missing for a snapshot. */
export function idOf(index: LogIndex, nth?: number): string {
  return nth === undefined ? String(index) : `${index}:${nth}`;
}

/** Adds who has acted, and when. The log has "" and 0 for what it doesn't know. */
export function attribute<S, A>(transition: Draft<S, A>, user = "", now = 0): Draft<S, A> {
  if (user !== "") transition.user = user;
  if (now !== 0) transition.now = now;
  return transition;
}
