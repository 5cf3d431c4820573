import type { Comparable } from "../../base/comparable.js";
import { DivergedError, messageOf } from "../../base/errors.js";
import { fieldsOf } from "../../base/fields.js";
import type { Committed } from "../../base/ports.js";
import { printWarning } from "../../base/warning.js";
import { parsePattern, pathText } from "../../base/codec/path.js";
import { shortened } from "../../node/comparison/messages.js";
import { preview } from "../../node/comparison/preview.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import { type CompareOptions, compareOptionsOf } from "../../node/engine/comparison/options.js";
import type { ReducerRun } from "../../store/reducer/reducer-state.js";
import { Reruns } from "./reruns.js";
import { shiftOf, withShiftedTime } from "./shifted-time.js";
import { type Sighting, Sightings } from "./sightings.js";

/** Without `strict`, each action earns this much work, in the units of `Digest`. That is about 1 µs for each member. */
const WORK_PER_ACTION = 200;
/** What a look at the smallest state costs. */
const WORK_PER_LOOK = 1_000;
/** Work can be saved up to this amount, so that a short test is compared in full. */
const MAX_CREDIT = 4_000_000;
const MAX_REPORTED_PATHS = 100;

/** One run of a member, from its start to its stop. */
export interface Run {
  readonly id: NodeId;
  readonly version: number;
  readonly shiftMs: number;
  /** True if its latest comparison has found a difference. Later actions are then not to blame. */
  isOff: boolean;
  /** True if it has applied actions since the latest one that was compared. */
  hasGap: boolean;
}

/**
 * Finds the action at which an impure reducer or state machine makes members differ. The nodes' own checks would find
 * the difference, too, but later, and without the action. Test clusters and simulations have all members in one thread,
 * so this class compares each state with the first that any run has had at the same index.
 *
 * Unless the test sets `strict: true`, it only warns, and leaves out actions of a long test or on a large state, so that it changes no test.
 */
export class PurityCheck {
  readonly isStrict: boolean;
  /** The latest action that any member has applied. */
  lastIndex: LogIndex = 0;
  readonly #sightings: Sightings<Run>;
  readonly #reruns: Reruns;
  readonly #reportedPaths = new Set<string>();
  #credit = MAX_CREDIT;
  #starts = 0;
  #hasWarnedOfExcuse = false;

  /**
   * @param compare the option of the nodes, which refuse a wrong one. Returns null if they compare nothing.
   * @param fail is called only if that option says `strict: true`, although that is the default of the nodes.
   */
  static of(compare: unknown, fail: (error: DivergedError) => void): PurityCheck | null {
    const options = compareOptionsOf({ compare, stateMachine: { comparable: () => undefined } }, []);
    return options && new PurityCheck({ ...options, strict: fieldsOf(compare)["strict"] === true }, fail);
  }

  private constructor(
    { strict, ignore }: CompareOptions,
    private readonly fail: (error: DivergedError) => void,
  ) {
    this.isStrict = strict;
    const ignored = ignore.map((path) => parsePattern(path) ?? []);
    this.#sightings = new Sightings(ignored);
    this.#reruns = new Reruns(ignored);
  }

  get hasReported(): boolean {
    return this.#reportedPaths.size > 0;
  }

  /** Call it at each start of a member. */
  begin(id: NodeId, version: number): Run {
    return { id, version, shiftMs: shiftOf(this.#starts++), isOff: false, hasGap: false };
  }

  /** Runs code that must be deterministic. */
  shifted<T>({ shiftMs }: Run, work: () => T): T {
    return this.isStrict ? withShiftedTime(shiftMs, work) : work();
  }

  /** Call it when the state machine stands right after `action`. */
  compare(run: Run, action: Committed<unknown>, comparable: Comparable): void {
    const own = this.#isDue(action.index) ? this.#look(run, comparable) : null;
    const { hasGap } = run;
    run.hasGap = own === null;
    const first = own && this.#sightings.firstAt(action.index, own);
    if (own === null || first === null) return;
    if (first === own) this.#credit -= WORK_PER_LOOK + own.work;
    else if (first.digest === own.digest) run.isOff = first.witness.isOff = false;
    else {
      if (!run.isOff && !first.witness.isOff) this.#blame(action, first, own, hasGap);
      run.isOff = true;
    }
  }

  /** Call it inside `shifted`, and before `compare`. Only the first member that applies an action runs it again. */
  rerun<S>(run: ReducerRun<S>): void {
    const { index, command } = run.action;
    const mistake = index > this.lastIndex && !this.hasReported ? this.#reruns.mistakeIn(run as ReducerRun) : null;
    if (mistake !== null)
      this.report(pathText([]), `the action ${shortened(preview(command))} (entry ${index}) ${mistake}`);
  }

  /** Fails or warns, once for each path. */
  report(path: string, message: string): void {
    if (this.#reportedPaths.has(path) || this.#reportedPaths.size >= MAX_REPORTED_PATHS) return;
    this.#reportedPaths.add(path);
    if (this.isStrict) this.fail(new DivergedError(message));
    else printWarning("RXRAFT_STATES_DIFFER", message);
  }

  /** The first member that applies an action decides for all. */
  #isDue(index: LogIndex): boolean {
    if (index <= this.lastIndex) return this.#sightings.has(index);
    this.lastIndex = index;
    this.#credit = Math.min(MAX_CREDIT, this.#credit + WORK_PER_ACTION);
    return this.isStrict || this.#credit > 0;
  }

  #look(run: Run, comparable: Comparable): Sighting<Run> | null {
    try {
      return this.#sightings.look(run, comparable);
    } catch (error) {
      this.#credit = -MAX_CREDIT; // a `stateCodec` may have encoded megabytes in vain
      if (this.isStrict && !this.#hasWarnedOfExcuse)
        printWarning("RXRAFT_STATES_UNCHECKED", `the state of ${run.id} can't be compared: ${messageOf(error)}`);
      this.#hasWarnedOfExcuse = true;
      return null; // `metrics.comparison` has the reason, too
    }
  }

  #blame({ index, command }: Committed<unknown>, first: Sighting<Run>, own: Sighting<Run>, hasGap: boolean): void {
    const path = this.#sightings.pathBetween(first, own);
    this.#credit -= own.work;
    const [earlier, { id }] = [first.witness.id, own.witness];
    const who = earlier === id ? `${id} before and after its restart` : `${earlier} and ${id}`;
    const gap = hasGap ? ", or an earlier one that was not compared" : "";
    this.report(
      path,
      `the states of ${who} differ at ${path} after the action ${shortened(preview(command))} (entry ${index})${gap}. ` +
        "Applying an action must give the same state on every member and after every restart; put times and random values into the action, or list the path in `compare.ignore`. If you have edited the reducer, add a migration",
    );
  }
}
