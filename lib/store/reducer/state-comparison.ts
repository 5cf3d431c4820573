import { digestOf } from "../../base/codec/digest.js";
import { NotYetComparable, type Page, StablePage, type TimerDigests } from "../../base/comparable.js";
import { stablePage } from "../../node/comparison/sample.js";
import type { ReducerState } from "./reducer-state.js";
import type { ReducerMachine } from "./replicated-machine.js";

/** What the members compare of a reducer's store: its state, its timers and its pipes. */
export function stateComparison<S, A>(
  held: ReducerState<S, A>,
  comparable: ((state: S, from?: unknown) => Page) | undefined,
): Pick<ReducerMachine<S, A>, "comparable" | "comparableAfter"> {
  const { evolution, timers } = held;
  const { journal } = held.recorder;

  /** The option `comparable` is of this program, so it gets the state in this program's shape. */
  const pageOf = (of: S, version: number, from: unknown, ofTimers: TimerDigests | undefined): Page => {
    const page =
      comparable === undefined
        ? evolution.formOf(version).pageOf(of)
        : comparable(evolution.upToDate(of, version), from);
    if (from !== undefined || ofTimers === undefined) return page;
    const { data, next, isOfAnyVersion } = stablePage(page);
    return new StablePage(data, next, isOfAnyVersion, ofTimers);
  };

  return {
    comparable(from) {
      evolution.requireRightBeginning();
      if (evolution.isLogged && held.index === 0) throw new NotYetComparable("it has applied no action yet");
      // Such a page would change if `up` is corrected, and that is no difference.
      if (comparable !== undefined && evolution.pending !== null)
        throw new NotYetComparable("it waits for a migration");
      const { digests } = timers;
      const withPipes = (digest: string | undefined): string => digestOf([digest, journal.comparable]).text;
      const ofTables = journal.hasPipes
        ? { byValue: withPipes(digests?.byValue), byBytes: digests && (() => withPipes(digests.byBytes?.())) }
        : digests;
      return pageOf(held.stored().state, evolution.version, from, ofTables);
    },
    comparableAfter(migration) {
      if (migration !== 0 && migration !== evolution.pending)
        throw new RangeError(`migration ${migration} is not the next one`);
      const tried = migration === 0 ? held.stored().state : evolution.tryNext(held.stored().state);
      const edits = migration !== 0 && evolution.migratesTimers ? evolution.tryTimers(timers, held.index) : [];
      const ofTimers =
        edits.length === 0
          ? timers.digests
          : { byValue: timers.digestAfter(edits), byBytes: () => digestOf([timers.digests?.byBytes?.(), edits]).text };
      return (from) => pageOf(tried, migration === 0 ? evolution.version : migration, from, ofTimers);
    },
  };
}
