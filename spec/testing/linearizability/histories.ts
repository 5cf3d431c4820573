import { Random } from "../../../lib/core/random.js";
import type { Model } from "../../../lib/testing/index.js";
import type { Call, Outcome } from "../../../lib/testing/linearizability.js";
import type {
  KeyValueExpectation,
  KeyValueOperation,
  KeyValueResult,
} from "../../system/simulation/key-value-model.js";

export type KeyValueCall = Call<KeyValueOperation, KeyValueResult>;

export interface HistoryShape {
  readonly seed: number;
  readonly calls: number;
  readonly keys: number;
  readonly clients: number;
  /**
   * The longest time from the start of a call to its effect, and from its effect to its end. At most one call takes
   * effect in each unit of time.
   */
  readonly padding: number;
  /** The share of calls that get no answer. Half of them have no effect. */
  readonly openShare: number;
  /** The number of different values that are written. Infinity: each write has a new value. */
  readonly values: number;
  /** True if the results contain revisions. */
  readonly tellsRevisions: boolean;
}

/** A linearizable history of concurrent calls. The store executes one call at a time. */
export function linearizableHistory(shape: HistoryShape): KeyValueCall[] {
  const random = new Random(shape.seed);
  const whole = (bound: number): number => Math.floor(random.next() * bound);
  const store = new Map<string, { value: string; revision: number }>();
  const freeFrom = Array.from({ length: shape.clients }, () => 0);
  const calls: KeyValueCall[] = [];
  for (let moment = 1; calls.length < shape.calls; moment += 1) {
    const client = whole(shape.clients);
    const free = freeFrom[client] ?? 0;
    if (free >= moment) continue; // still busy
    const operation = operationAt(moment, `k${whole(shape.keys)}`);
    const start = Math.max(free, moment - random.next() * shape.padding);
    const end = moment + random.next() * shape.padding;
    const isLost = random.next() < shape.openShare;
    const result = isLost && random.next() < 0.5 ? null : execute(operation, moment);
    const outcome: Outcome<KeyValueResult> =
      isLost || result === null ? { type: "open" } : { type: "returned", at: end, result };
    calls.push({ client: `client ${client}`, operation, start, outcome });
    freeFrom[client] = end;
  }
  return calls;

  function operationAt(moment: number, key: string): KeyValueOperation {
    const value = String(shape.values === Infinity ? moment : whole(shape.values));
    const dice = random.next();
    if (dice < 0.45) return { type: "get", key };
    const expect = random.next() < 0.35 ? { expect: expectationOn(key) } : {};
    return dice < 0.9 ? { type: "put", key, value, ...expect } : { type: "delete", key, ...expect };
  }

  function expectationOn(key: string): KeyValueExpectation {
    const current = store.get(key);
    const kinds: KeyValueExpectation[] = [
      "absent",
      "present",
      { value: current?.value ?? "0" },
      [current?.revision ?? 1, 1 + whole(shape.calls)],
    ];
    return kinds[whole(shape.tellsRevisions ? 4 : 3)] ?? "absent";
  }

  function execute(operation: KeyValueOperation, revision: number): KeyValueResult {
    const current = store.get(operation.key);
    const told = (actual: number): { revision?: number } => (shape.tellsRevisions ? { revision: actual } : {});
    if (operation.type === "get")
      return {
        type: "entry",
        entry: current === undefined ? null : { value: current.value, ...told(current.revision) },
      };
    if (!holds(operation.expect, current))
      return { type: "conflict", ...(shape.tellsRevisions ? { revision: current?.revision ?? null } : {}) };
    if (operation.type === "delete") return { type: "deleted", existed: store.delete(operation.key) };
    store.set(operation.key, { value: operation.value, revision });
    return { type: "stored", created: current === undefined, ...told(revision) };
  }
}

function holds(
  expect: KeyValueExpectation | undefined,
  current: { value: string; revision: number } | undefined,
): boolean {
  if (expect === undefined) return true;
  if (expect === "absent" || current === undefined) return expect === "absent" && current === undefined;
  if (expect === "present") return true;
  return "value" in expect ? current.value === expect.value : expect.includes(current.revision);
}

/**
 * True if the history is linearizable. Tries every order of the calls, with and without each open call. The specs
 * compare the checker with this simple search.
 */
export function hasLinearizableOrder<State, Operation, Result>(
  model: Model<State, Operation, Result>,
  calls: readonly Call<Operation, Result>[],
  state: State = model.initial,
): boolean {
  if (calls.every(({ outcome }) => outcome.type === "open")) return true;
  return calls.some((call) => {
    const { operation, start, outcome } = call;
    if (calls.some((other) => other.outcome.type === "returned" && other.outcome.at < start)) return false;
    const next =
      outcome.type === "returned" ? model.step(state, operation, outcome.result) : model.stepOpen(state, operation);
    const isTooLate = (other: Call<Operation, Result>): boolean =>
      other.outcome.type === "open" && (other.outcome.until ?? Infinity) < start;
    return (
      next !== undefined &&
      hasLinearizableOrder(
        model,
        calls.filter((other) => other !== call && !isTooLate(other)),
        next,
      )
    );
  });
}

/**
 * Reads a history from a drawing. Each line is a client, and each character is a moment. `[text]` is a call with an
 * answer, and `[text` without `]` is an open call. The texts are:
 *
 * - `w1`: put the value 1
 * - `r1`: get, which returns the value 1
 * - `r-`: get, which finds no value
 * - `d`: delete
 * - `c12`: put 2 if the value is 1
 * - `x12`: the same as `c12`, but the store refuses it
 */
export function parseHistory(picture: string): KeyValueCall[] {
  return picture
    .split("\n")
    .filter((line) => line.trim() !== "")
    .flatMap((line) => {
      const [client = "", time = ""] = line.trim().split(/:(.*)/s);
      return [...time.matchAll(/\[([^\][]*)(\]?)/g)].map((match) => {
        const [all, text = "", end = ""] = match;
        const [operation, result] = parseCall(text.trim());
        const outcome: Outcome<KeyValueResult> =
          end === "" ? { type: "open" } : { type: "returned", at: match.index + all.length - 1, result };
        return { client, operation, start: match.index, outcome };
      });
    });
}

function parseCall(text: string): [KeyValueOperation, KeyValueResult] {
  const key = "x";
  const [kind, first = "", second = ""] = text;
  switch (kind) {
    case "w":
      return [{ type: "put", key, value: first }, { type: "stored" }];
    case "r":
      return [
        { type: "get", key },
        { type: "entry", entry: first === "-" ? null : { value: first } },
      ];
    case "d":
      return [{ type: "delete", key }, { type: "deleted" }];
    case "c":
    case "x":
      return [
        { type: "put", key, value: second, expect: { value: first } },
        kind === "c" ? { type: "stored" } : { type: "conflict" },
      ];
    default:
      throw new Error(`${JSON.stringify(text)} is not a call; see the texts of \`parseHistory\``);
  }
}
