import { type Call, endOf, type Model } from "./linearizability.js";

/** The search gives up when it reaches a limit. */
export interface SearchLimits {
  /** The maximum number of times the search may apply an operation to the model. */
  readonly maxSteps: number;
  /** Roughly how much memory the search may use. */
  readonly maxMemoryBytes: number;
}

/** Where the search got stuck: the longest valid order it found, and the state after that order. */
export interface DeadEnd<State, Operation, Result> {
  readonly order: readonly Call<Operation, Result>[];
  readonly state: State;
  /** One of these calls must come next, but each returned a result that is impossible in `state`. */
  readonly next: readonly Call<Operation, Result>[];
}

type SearchResult<State, Operation, Result> = { readonly steps: number } & (
  | { readonly type: "found" }
  | { readonly type: "none"; readonly deadEnd: DeadEnd<State, Operation, Result> | null }
  | { readonly type: "gave up"; readonly limit: keyof SearchLimits }
);

/** An interned state. Equal states share one `KnownState` object, so `===` compares states. */
interface KnownState<State> {
  readonly id: number;
  readonly state: State;
}

/** A call that may come next in the order, and the state after it. */
interface Successor<State> {
  /** The call's position in `Search.#calls`; null at the root of the search, where the order is still empty. */
  readonly call: number | null;
  readonly state: KnownState<State>;
  /**
   * The state before the call. Set only if the call is open, that is, if its outcome is unknown. Rule 2 of `Search`
   * needs this state to find out whether the open call matters.
   */
  readonly before: KnownState<State> | null;
}

/** One level of the search: a call that has a place in the order, and the calls that may follow. */
interface SearchFrame<State> {
  readonly call: number | null;
  /**
   * The latest start time among the calls in the order so far. A call with an unknown outcome can no longer be added if
   * its deadline (`until`) is before this time.
   */
  readonly latestStart: number;
  readonly successors: Iterator<Successor<State>, void>;
}

/** The approximate overhead of one entry in a `Set` or `Map`, not counting the characters of its key. */
const BYTES_PER_ENTRY = 64;

/**
 * Searches for a linearizable order of calls. The algorithm is Wing & Gong's with Lowe's cache ("Testing for
 * linearizability", 2017): the search appends one call after another to the order, and backtracks when no call fits.
 * Different orders of the same calls can lead to the same state. The cache lets the search continue from there only
 * once.
 *
 * A call is "placed" once it has a position in the order, and "open" if its outcome is unknown. An open call may have a
 * deadline for taking effect, `until`.
 *
 * Two rules prune the search without changing its verdict. Without rule 1, simulated histories take a hundred times as
 * many steps. Without rule 2, each call with an unknown outcome doubles the work.
 *
 * 1. If a read's result fits the current state and the read does not change that state, the search places the read at
 *    once and tries no other call at this position. This is safe because any valid order stays valid when the read is
 *    moved up to this position. Exception: an open call whose deadline is before the read's start can't be placed after
 *    the read. If there is such a call, the search tries the alternatives too.
 * 2. An open call is placed only if it matters to the next call in the order. It matters if, without it, the next call
 *    would be impossible or would lead to a different state. For example, an open put matters to a get that returns its
 *    value, but not to a put that overwrites the value.
 */
export class Search<State, Operation, Result> {
  /**
   * First the calls with a result, then the open calls. Both groups are sorted by start. The number of a call is its
   * position in this array.
   */
  readonly #calls: readonly Call<Operation, Result>[];
  /** How many calls have a result. */
  readonly #returned: number;
  /** One bit per call: set while the call has a place in the order. */
  readonly #placed: Uint16Array;
  #remaining: number;
  readonly #frames: SearchFrame<State>[] = [];
  readonly #states = new Map<string, KnownState<State>>();
  readonly #seen = new Set<string>();
  #deadEnd: DeadEnd<State, Operation, Result> | null = null;
  /** How many calls with a result were still unplaced at `#deadEnd`. */
  #fewestRemaining = Infinity;
  #steps = 0;
  #bytes = 0;

  constructor(
    private readonly model: Model<State, Operation, Result>,
    calls: readonly Call<Operation, Result>[],
    private readonly limits: SearchLimits,
  ) {
    const byStart = [...calls].sort((a, b) => a.start - b.start);
    const returned = byStart.filter(({ outcome }) => outcome.type === "returned");
    this.#calls = [...returned, ...byStart.filter(({ outcome }) => outcome.type === "open")];
    this.#returned = this.#remaining = returned.length;
    this.#placed = new Uint16Array((calls.length >>> 4) + 1);
  }

  run(): SearchResult<State, Operation, Result> {
    this.#place({ call: null, state: this.#known(this.model.initial), before: null });
    while (this.#remaining > 0) {
      const frame = this.#frames.at(-1);
      if (frame === undefined) return { type: "none", deadEnd: this.#deadEnd, steps: this.#steps };
      if (this.#steps > this.limits.maxSteps) return { type: "gave up", limit: "maxSteps", steps: this.#steps };
      if (this.#bytes > this.limits.maxMemoryBytes)
        return { type: "gave up", limit: "maxMemoryBytes", steps: this.#steps };
      const next = frame.successors.next();
      if (next.done !== true) this.#place(next.value);
      else {
        this.#frames.pop();
        this.#flip(frame.call);
      }
    }
    return { type: "found", steps: this.#steps };
  }

  /** Places the call, unless the search has already tried the same set of placed calls with the same state. */
  #place({ call, state, before }: Successor<State>): void {
    this.#flip(call);
    const earlier = this.#frames.at(-1)?.latestStart ?? -Infinity;
    const latestStart = call === null ? earlier : Math.max(earlier, this.#call(call).start);
    const key = `${state.id},${before?.id ?? ""},${this.#placedText(latestStart)}`;
    if (this.#seen.has(key)) return this.#flip(call);
    this.#seen.add(key);
    this.#bytes += 2 * key.length + BYTES_PER_ENTRY;
    this.#frames.push({ call, latestStart, successors: this.#successors(state, before, latestStart) });
  }

  /**
   * Yields the calls that may come next. Calls with a result are tried before open calls, since a valid order usually
   * needs few open calls.
   */
  *#successors(
    state: KnownState<State>,
    before: KnownState<State> | null,
    latestStart: number,
  ): Generator<Successor<State>, void> {
    const candidates = this.#candidates();
    if (!candidates.every((call) => this.#isStillPossible(state, call))) return;
    const open = this.#openCandidates(candidates, latestStart);
    const learning: Successor<State>[] = [];
    let isStuck = true;
    for (const call of candidates.filter((each) => this.#isRead(each))) {
      const after = this.#after(state, before, call);
      if (after === null) continue;
      isStuck = false;
      learning.push({ call, state: after, before: null });
      const { start } = this.#call(call);
      if (after !== state || open.some((each) => endOf(this.#call(each)) < start)) continue;
      yield { call, state, before: null }; // rule 1
      return;
    }
    yield* learning;
    for (const call of candidates.filter((each) => !this.#isRead(each))) {
      const after = this.#after(state, before, call);
      if (after === null) continue;
      isStuck = false;
      yield { call, state: after, before: null };
    }
    for (const call of open) {
      const after = this.#after(state, before, call);
      if (after !== null && after !== state) yield { call, state: after, before: state };
    }
    if (isStuck && before === null) this.#noteDeadEnd(state.state, candidates);
  }

  /**
   * Returns the calls that have a result and may come next, sorted by end time. If call A ended before call B started,
   * B becomes a candidate only after A is placed.
   */
  #candidates(): number[] {
    const found: number[] = [];
    let deadline = Infinity;
    for (let call = 16 * this.#fullWords(); call < this.#returned; call += 1) {
      const { start } = this.#call(call);
      if (start > deadline) break;
      if (this.#isPlaced(call)) continue;
      deadline = Math.min(deadline, endOf(this.#call(call)));
      found.push(call);
    }
    return found.sort((a, b) => endOf(this.#call(a)) - endOf(this.#call(b)) || a - b);
  }

  #openCandidates(candidates: readonly number[], latestStart: number): number[] {
    const [first] = candidates;
    const deadline = first === undefined ? Infinity : endOf(this.#call(first));
    const found: number[] = [];
    for (let call = this.#returned; call < this.#calls.length; call += 1) {
      const { start } = this.#call(call);
      if (start > deadline) break;
      if (!this.#isPlaced(call) && endOf(this.#call(call)) >= latestStart) found.push(call);
    }
    return found;
  }

  /**
   * Returns the state after the call, or null if the model rejects the call.
   *
   * Also applies rule 2 of `Search`. If the previous call is open, `before` is the state before that open call. If
   * `call` leads to the same state from both `before` and `state`, the open call does not matter, so the method returns
   * null.
   */
  #after(state: KnownState<State>, before: KnownState<State> | null, call: number): KnownState<State> | null {
    const after = this.#step(state, call);
    return before !== null && after === this.#step(before, call) ? null : after;
  }

  #step({ state }: KnownState<State>, call: number): KnownState<State> | null {
    this.#steps += 1;
    const { operation, outcome } = this.#call(call);
    const next =
      outcome.type === "returned"
        ? this.model.step(state, operation, outcome.result)
        : this.model.stepOpen(state, operation);
    return next === undefined ? null : this.#known(next);
  }

  #known(state: State): KnownState<State> {
    const name = this.model.identify(state);
    let known = this.#states.get(name);
    if (known === undefined) {
      known = { id: this.#states.size, state };
      this.#states.set(name, known);
      this.#bytes += 2 * name.length + BYTES_PER_ENTRY;
    }
    return known;
  }

  #isStillPossible({ state }: KnownState<State>, call: number): boolean {
    const { operation, outcome } = this.#call(call);
    return outcome.type === "open" || this.model.isStillPossible?.(state, operation, outcome.result) !== false;
  }

  #isRead(call: number): boolean {
    const { operation, outcome } = this.#call(call);
    return outcome.type === "returned" && this.model.isRead?.(operation, outcome.result) === true;
  }

  #noteDeadEnd(state: State, candidates: readonly number[]): void {
    if (this.#remaining >= this.#fewestRemaining) return;
    this.#fewestRemaining = this.#remaining;
    const order = this.#frames.flatMap(({ call }) => (call === null ? [] : this.#call(call)));
    this.#deadEnd = { order, state, next: candidates.map((call) => this.#call(call)) };
  }

  #call(number: number): Call<Operation, Result> {
    return this.#calls[number] as Call<Operation, Result>; // numbers are positions in #calls
  }

  #isPlaced(call: number): boolean {
    return ((this.#placed[call >>> 4] ?? 0) & (1 << (call & 15))) !== 0;
  }

  /** Places the call if it is unplaced, otherwise removes it from the order. */
  #flip(call: number | null): void {
    if (call === null) return;
    this.#placed[call >>> 4] = (this.#placed[call >>> 4] ?? 0) ^ (1 << (call & 15));
    if (call < this.#returned) this.#remaining += this.#isPlaced(call) ? -1 : 1;
  }

  /**
   * Encodes the set of placed calls as a cache key. An open call that has missed its deadline is encoded as placed,
   * since either way the search can no longer use it. To keep the key short, leading 0xffff words are replaced by their
   * count, and trailing zero words are dropped.
   */
  #placedText(latestStart: number): string {
    const words = this.#placed.slice();
    for (let call = this.#returned; call < this.#calls.length; call += 1) {
      if (endOf(this.#call(call)) < latestStart) words[call >>> 4] = (words[call >>> 4] ?? 0) | (1 << (call & 15));
    }
    const from = this.#fullWords();
    let to = words.length;
    while (to > from && words[to - 1] === 0) to -= 1;
    return `${from},${String.fromCharCode(...words.subarray(from, to))}`;
  }

  /** How many 16-bit words at the beginning of `#placed` have all bits set. */
  #fullWords(): number {
    const end = this.#placed.findIndex((word) => word !== 0xffff);
    return end === -1 ? this.#placed.length : end;
  }
}
