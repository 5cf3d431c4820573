import { type Comparable, StablePage } from "../../base/comparable.js";
import { type Committed, isPromise, type StateMachine } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import type { PurityCheck, Run } from "./purity-check.js";

type Results<R> = readonly R[] | Promise<readonly R[]>;

export interface CheckedApplyOptions {
  /** The machine's state may be ahead of the commands up to this index, as that of a database is in a replay. Default 0. */
  readonly aheadThrough?: LogIndex;
  /** True if the test can watch `current` of a `replicatedMachine`, which emits once for each batch. Default false. */
  readonly areStatesWatched?: boolean;
}

/** Gives a state machine its commands one at a time, and lets the check compare the state after each. */
export class CheckedApply<C, R> {
  /** The results of a batch that has not ended. After an `OutdatedError`, the node passes its beginning again. */
  readonly #results = new Map<LogIndex, R>();
  #splits: boolean | null = null;

  constructor(
    private readonly machine: Pick<StateMachine<C, R>, "apply">,
    private readonly comparable: Comparable,
    private readonly check: PurityCheck,
    private readonly run: Run,
    private readonly options: CheckedApplyOptions = {},
  ) {}

  apply(batch: readonly Committed<C>[]): Results<R> {
    this.#splits ??= this.check.isStrict || this.options.areStatesWatched !== true || !this.#isOfReducer();
    if (this.#splits) return this.#applyEach(batch, 0);
    this.run.hasGap ||= batch.length > 1;
    return this.#applyWhole(batch);
  }

  #applyEach(batch: readonly Committed<C>[], from: number): Results<R> {
    for (let at = from; at < batch.length; at += 1) {
      const entry = batch[at] as Committed<C>;
      if (this.#results.has(entry.index)) continue;
      const keep = (results: readonly R[]): void => {
        if (results.length !== 1) throw new Error(`\`apply\` has returned ${results.length} results for one command`);
        this.#results.set(entry.index, results[0] as R);
      };
      const results = this.#applyWhole([entry]);
      if (isPromise(results)) return results.then(keep).then(() => this.#applyEach(batch, at + 1));
      keep(results);
    }
    const results = batch.map(({ index }) => this.#results.get(index) as R);
    this.#results.clear();
    return results;
  }

  #applyWhole(batch: readonly Committed<C>[]): Results<R> {
    const { check, run, machine, comparable, options } = this;
    const last = batch.at(-1);
    const compared = (results: readonly R[]): readonly R[] => {
      if (last !== undefined && last.index > (options.aheadThrough ?? 0)) check.compare(run, last, comparable);
      return results;
    };
    const results = check.shifted(run, () => machine.apply(batch));
    return isPromise(results) ? results.then(compared) : compared(results);
  }

  #isOfReducer(): boolean {
    try {
      return this.comparable(undefined) instanceof StablePage;
    } catch {
      return true; // its `stateCodec` gives no plain data
    }
  }
}
