import { type DeadEnd, Search, type SearchLimits } from "./linearizability-search.js";
import { type Call, endOf, type Model, type ModelWords } from "./linearizability.js";

/** A non-linearizable history after shrinking. */
interface HistoryFailure<Operation, Result> {
  readonly calls: readonly Call<Operation, Result>[];
  /**
   * The first call whose answer made the history non-linearizable. Null if the search for this call reached a limit.
   */
  readonly culprit: Call<Operation, Result> | null;
}

/**
 * Shrinks a non-linearizable history, so that a person can see what is wrong.
 *
 * First, the shrinker finds the culprit: the first call whose answer makes the history non-linearizable. Then the
 * shrinker removes groups of other calls, large groups first. A group is removed only if both of these conditions hold:
 * - The failure does not depend on the removed calls. To test this, the shrinker puts them back with unknown outcomes,
 *   so that each may or may not have happened, and checks that the history still fails. Without this test, removing a
 *   write could create a new failure: a later read would return a value that nobody wrote.
 * - The culprit is still the only wrong call. To test this, the shrinker stretches the culprit over the whole history,
 *   so that it may take effect anywhere in the order, and checks that the history becomes linearizable. (Stretching
 *   can't fix a read of a value that nobody wrote, for example. Such a culprit gets an unknown outcome instead.)
 */
export class HistoryShrinker<State, Operation, Result> {
  #stepsLeft: number;

  /**
   * @param maxShrinkSteps after this many steps of the model, the shrinker returns the smallest failing history that it
   * has found.
   */
  constructor(
    private readonly model: Model<State, Operation, Result>,
    private readonly limits: SearchLimits,
    maxShrinkSteps: number,
  ) {
    this.#stepsLeft = maxShrinkSteps;
  }

  /**
   * @param calls all calls on one part of the state, such as one key. The calls must already be known to be
   * non-linearizable.
   */
  shrink(calls: readonly Call<Operation, Result>[]): HistoryFailure<Operation, Result> {
    const { calls: kept, culprit } = this.#firstFailure(calls);
    if (culprit === null) return { calls: kept, culprit };
    const atAnyTime: Call<Operation, Result> = {
      ...culprit,
      start: -Infinity,
      outcome: culprit.outcome.type === "returned" ? { ...culprit.outcome, at: Infinity } : culprit.outcome,
    };
    const replaced = (history: readonly Call<Operation, Result>[], by: Call<Operation, Result>) =>
      history.map((call) => (call === culprit ? by : call));
    const isPossible = this.#search(replaced(kept, atAnyTime), this.#stepsLeft) === "found";
    const harmless = isPossible ? atAnyTime : opened(culprit);
    let left = [...kept].sort((a, b) => a.start - b.start);
    let dropped: readonly Call<Operation, Result>[] = [];
    for (let size = Math.ceil(left.length / 2), before = Infinity; size > 0 && this.#stepsLeft > 0;) {
      // Start at the end, because a call can often be removed only after the later calls that depend on it. Sometimes
      // two adjacent calls can only be removed together. The groups overlap, so that some group contains both.
      for (let end = left.length; end > 0; end = Math.min(end - Math.ceil(size / 2), left.length)) {
        const group = left.slice(Math.max(0, end - size), end).filter((call) => call !== culprit);
        const rest = left.filter((call) => !group.includes(call));
        const maxSteps = Math.ceil(this.#stepsLeft / 20); // one long search must not use up all steps
        if (
          group.length === 0 ||
          this.#search(replaced(rest, harmless), maxSteps) !== "found" ||
          this.#search([...rest, ...this.#forgotten([...dropped, ...group])], maxSteps) !== "none"
        )
          continue;
        dropped = [...dropped, ...group];
        left = rest;
      }
      if (size > 1) size = Math.ceil(size / 2);
      else if (left.length < before)
        before = left.length; // another round: some calls may be removable only now
      else size = 0;
    }
    return { calls: left, culprit };
  }

  /**
   * Returns copies of the calls with unknown outcomes: each may have taken effect between its start and its end, or
   * never. Reads are left out, since a read without a result proves nothing.
   */
  #forgotten(calls: readonly Call<Operation, Result>[]): Call<Operation, Result>[] {
    return calls.flatMap((call) => {
      const { operation, outcome } = call;
      if (outcome.type === "open") return call;
      if (this.model.isRead?.(operation, outcome.result) === true) return [];
      return { ...call, outcome: { type: "open", until: outcome.at } };
    });
  }

  /**
   * Finds the shortest prefix of the history that has no linearizable order. Binary search works because once a prefix
   * fails, every longer prefix fails too.
   */
  #firstFailure(calls: readonly Call<Operation, Result>[]): HistoryFailure<Operation, Result> {
    const answered = calls.filter(({ outcome }) => outcome.type === "returned").sort((a, b) => endOf(a) - endOf(b));
    let fits = 0; // the prefix with this many answers is linearizable
    let fails = answered.length; // the prefix with this many answers is not linearizable
    while (fails - fits > 1) {
      const middle = (fits + fails) >>> 1;
      const result = this.#search(beginning(calls, answered, middle), this.#stepsLeft);
      if (result === "gave up") return { calls: beginning(calls, answered, fails), culprit: null };
      if (result === "none") fails = middle;
      else fits = middle;
    }
    return { calls: beginning(calls, answered, fails), culprit: answered[fails - 1] ?? null };
  }

  #search(calls: readonly Call<Operation, Result>[], maxSteps: number): "found" | "none" | "gave up" {
    const { type, steps } = new Search(this.model, calls, { ...this.limits, maxSteps: Math.max(0, maxSteps) }).run();
    this.#stepsLeft -= steps;
    return type;
  }
}

/**
 * Returns the history as it was known after the first `count` answers. Calls that started later are left out. Calls
 * that were still waiting for an answer get an unknown outcome.
 */
function beginning<Operation, Result>(
  calls: readonly Call<Operation, Result>[],
  answered: readonly Call<Operation, Result>[],
  count: number,
): Call<Operation, Result>[] {
  const heard = new Set(answered.slice(0, count));
  const last = answered[count - 1];
  const until = last === undefined ? -Infinity : endOf(last);
  return calls.filter(({ start }) => start <= until).map((call) => (heard.has(call) ? call : opened(call)));
}

function opened<Operation, Result>(call: Call<Operation, Result>): Call<Operation, Result> {
  return call.outcome.type === "open" ? call : { ...call, outcome: { type: "open" } };
}

/** A timeline shows at most this many calls. If there are more, it omits the earliest. */
const MAX_CALLS = 40;
/** The width of one time step in a timeline, in characters. */
const COLUMN = 3;

/**
 * Draws a failure as a timeline, with one line per call. The text below the timeline explains where the search got
 * stuck: it lists the longest valid order of calls and the state after these calls. Then, for each call that could come
 * next, it names the state that the call would need.
 *
 * ```
 *   a  put "1"  ├──┤               stored
 *   b  put "2"        ├──┤         stored
 *   c  get                  ├──┤   "1"     ◄ fits nowhere
 * ```
 */
export function failureText<State, Operation, Result>(
  words: ModelWords<State, Operation, Result>,
  { calls, culprit }: HistoryFailure<Operation, Result>,
  deadEnd: DeadEnd<State, Operation, Result> | null,
): string {
  return [...timeline(words, calls, culprit), ...(deadEnd === null ? [] : deadEndText(words, deadEnd))].join("\n");
}

function timeline<Operation, Result>(
  words: ModelWords<never, Operation, Result>,
  calls: readonly Call<Operation, Result>[],
  culprit: Call<Operation, Result> | null,
): string[] {
  const byStart = [...calls].sort((a, b) => a.start - b.start);
  const shown = byStart.slice(-MAX_CALLS);
  const times = shown.flatMap(({ start, outcome }) =>
    outcome.type === "returned" && outcome.at < Infinity ? [start, outcome.at] : [start],
  );
  const columns = [...new Set(times)].sort((a, b) => a - b);
  const width = columns.length * COLUMN + 1;
  const rows = shown.map((call) => [
    call.client,
    words.operation(call.operation),
    bar(call, columns, width),
    outcomeText(words, call),
    call === culprit ? "◄ fits nowhere" : "",
  ]);
  const widths = [0, 1, 2, 3].map((column) => Math.max(...rows.map((row) => row[column]?.length ?? 0)));
  const lines = rows.map((row) =>
    `  ${row.map((cell, column) => cell.padEnd(widths[column] ?? 0)).join("  ")}`.trimEnd(),
  );
  return byStart.length > shown.length ? [`  … ${byStart.length - shown.length} earlier calls`, ...lines] : lines;
}

function bar({ start, outcome }: Call<unknown, unknown>, columns: readonly number[], width: number): string {
  const from = columns.indexOf(start) * COLUMN;
  if (outcome.type === "open" || outcome.at === Infinity) return `${" ".repeat(from)}├${"╌".repeat(width - from - 1)}`;
  const through = columns.indexOf(outcome.at) * COLUMN;
  return through === from ? `${" ".repeat(from)}│` : `${" ".repeat(from)}├${"─".repeat(through - from - 1)}┤`;
}

function outcomeText<Result>(words: ModelWords<never, never, Result>, { outcome }: Call<unknown, Result>): string {
  if (outcome.type === "open") return "unknown";
  return outcome.at === Infinity ? `${words.result(outcome.result)}, not received` : words.result(outcome.result);
}

function deadEndText<State, Operation, Result>(
  words: ModelWords<State, Operation, Result>,
  { order, state, next }: DeadEnd<State, Operation, Result>,
): string[] {
  const placed = order.map(({ client, operation }) => `${client}: ${words.operation(operation)}`);
  const listed =
    placed.length > MAX_CALLS ? [`… ${placed.length - MAX_CALLS} more`, ...placed.slice(-MAX_CALLS)] : placed;
  const needs = next.map(
    ({ client, operation, outcome }) =>
      `    ${client}: ${words.operation(operation)} needs ${outcome.type === "returned" ? words.needs(operation, outcome.result) : "nothing"}`,
  );
  return [
    placed.length === 0 ? "At the beginning the state is" : `After ${listed.join(", ")} the state is`,
    `    ${words.state(state)}`,
    "but each call that may come next needs another state:",
    ...needs,
  ];
}
