/** What `rxraft/testing` has only for the programs of the first release. */
/* eslint-disable @typescript-eslint/no-deprecated -- these names refer to each other */
import type { LogIndex } from "../core/entry.js";
import type { Call, Model } from "./linearizability.js";

/** The members of a `Model` that the search does not need. They never changed its verdict. */
export interface SearchHints<State, Operation, Result> {
  // The result has the type of a method, so that a `Model` stays assignable to a model of wider operations.
  /** @deprecated Has no effect. */
  openKinds?(calls: readonly Call<Operation, Result>[]): { kindOf(operation: Operation): string | null }["kindOf"];
  /** @deprecated Has no effect. */
  readonly values?: {
    of(state: State): string;
    left(operation: Operation, result: Result | undefined): string | null;
    needed(operation: Operation, result: Result): string | null;
  };
}

/** @deprecated Part of `journalModel`. */
export type JournalOperation =
  { readonly type: "append"; readonly id: number; readonly bytes: number } | { readonly type: "read" };

/** The last index of a journal, the number of its commands, and a digest of all of them in order. */
export interface JournalState {
  readonly index: LogIndex;
  readonly count: number;
  readonly digest: number;
}

/** @deprecated Part of `journalModel`. */
export interface KnownJournal extends JournalState {
  /** True if `index` is that of the last command, false if it is only a lower bound. */
  readonly isExact: boolean;
}

/**
 * A journal, whose every result counts and digests all commands so far.
 * @deprecated Write a `Model` of your own state machine, or use `keyValueModel`.
 */
export const journalModel: Model<KnownJournal, JournalOperation, JournalState> = Object.freeze({
  initial: Object.freeze({ index: 0, count: 0, digest: 0, isExact: true }),
  step(state, operation, result) {
    if (operation.type === "read") return isSame(state, result) ? known(state, result) : undefined;
    const next = after(state, result.index, operation);
    return result.index > state.index && isSame(next, result) ? { ...next, isExact: true } : undefined;
  },
  stepOpen: (state, operation) =>
    operation.type === "read" ? undefined : { ...after(state, state.index, operation), isExact: false },
  identify: ({ index, count, digest, isExact }) => `${index},${count},${digest},${isExact}`,
  isRead: ({ type }) => type === "read",
  isStillPossible: (state, operation, { index, count }) =>
    operation.type === "append"
      ? count > state.count && index > state.index
      : count >= state.count && index >= state.index,
  words: {
    operation: (operation) => (operation.type === "append" ? `append ${operation.id}` : "read"),
    result: text,
    state: (state) => `${text(state)}${state.isExact ? "" : " or later"}`,
    needs: (operation, { index, count }) =>
      operation.type === "append"
        ? `${count - 1} commands that give its digest, all below ${index}`
        : `just the ${count} commands of its digest`,
  },
} satisfies Model<KnownJournal, JournalOperation, JournalState>);

function after({ count, digest }: JournalState, index: LogIndex, { id }: { readonly id: number }): JournalState {
  return { index, count: count + 1, digest: (Math.imul(digest, 31) + id) | 0 };
}

/** True if both hold the same commands. */
function isSame(a: JournalState, b: JournalState): boolean {
  return a.count === b.count && a.digest === b.digest;
}

/** The state once its index has been told; undefined when it can't be that one. */
function known(state: KnownJournal, { index, count, digest }: JournalState): KnownJournal | undefined {
  if (state.isExact) return state.index === index ? state : undefined;
  return index > state.index ? { index, count, digest, isExact: true } : undefined;
}

function text({ index, count, digest }: JournalState): string {
  return `${count} commands through ${index} (${(digest >>> 0).toString(16)})`;
}
