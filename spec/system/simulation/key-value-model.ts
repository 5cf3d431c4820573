import type { Model } from "../../../lib/testing/linearizability.js";

/**
 * The precondition of a write:
 * - `"absent"` or `"present"`: the key must be absent, or must be present.
 * - A list of numbers: the key's revision must be in the list.
 * - `{ value }`: the key must have this value.
 *
 * With a list or a value, a put is a compare-and-set.
 */
export type KeyValueExpectation = "absent" | "present" | readonly number[] | { readonly value: string };

/** An operation on a key-value store. If values are long, record their hashes instead. */
export type KeyValueOperation =
  | { readonly type: "get"; readonly key: string }
  | { readonly type: "put"; readonly key: string; readonly value: string; readonly expect?: KeyValueExpectation }
  | { readonly type: "delete"; readonly key: string; readonly expect?: KeyValueExpectation };

/**
 * The answer to a call. Omit any field that the store did not return; the model then skips that check. A revision is
 * the log index of a write, so a key's revisions increase but need not be consecutive.
 */
export type KeyValueResult =
  | { readonly type: "entry"; readonly entry: { readonly value: string; readonly revision?: number } | null }
  | { readonly type: "stored"; readonly revision?: number; readonly created?: boolean }
  | { readonly type: "deleted"; readonly existed?: boolean }
  /** The precondition did not hold. `revision` is the key's revision; null if the key is absent. */
  | { readonly type: "conflict"; readonly revision?: number | null };

/** The state of a key, as inferred from the answers so far. */
export interface KeyValueState {
  /** Null if the key is absent. */
  readonly value: string | null;
  /**
   * Null if the key is absent, or if no answer has revealed its revision. In the second case, all that is known is that
   * the revision is above `floor`.
   */
  readonly revision: number | null;
  /** The highest known revision of the key so far. Every later write has a higher revision. */
  readonly floor: number;
}

type KeyValueWrite = KeyValueOperation & { readonly type: "put" | "delete" };

/**
 * A model of the key-value store of `rxraft serve`, for `checkLinearizable`: get, put and delete, with and without
 * preconditions.
 */
export const keyValueModel: Model<KeyValueState, KeyValueOperation, KeyValueResult> = Object.freeze({
  initial: Object.freeze({ value: null, revision: null, floor: 0 }),
  partition: ({ key }) => key,
  step,
  stepOpen: (state, operation) => (operation.type === "get" ? undefined : written(state, operation, undefined)),
  identify: ({ value, revision, floor }) => `${revision ?? ""},${floor},${nameOf(value)}`,
  isRead: (_, { type }) => type === "entry" || type === "conflict",
  isStillPossible,
  words: { operation: operationText, result: resultText, state: stateText, needs },
} satisfies Model<KeyValueState, KeyValueOperation, KeyValueResult>);

function step(state: KeyValueState, operation: KeyValueOperation, result: KeyValueResult): KeyValueState | undefined {
  switch (result.type) {
    case "entry": {
      if (operation.type !== "get" || state.value !== (result.entry?.value ?? null)) return undefined;
      return result.entry?.revision === undefined ? state : learned(state, result.entry.revision);
    }
    case "stored": {
      if (operation.type !== "put" || (result.created ?? state.value === null) !== (state.value === null))
        return undefined;
      return written(state, operation, result.revision);
    }
    case "deleted": {
      if (operation.type !== "delete" || (result.existed ?? state.value !== null) !== (state.value !== null))
        return undefined;
      return written(state, operation, undefined);
    }
    case "conflict":
      return operation.type === "get" || operation.expect === undefined
        ? undefined
        : refused(state, operation.expect, result.revision);
  }
}

/**
 * The state after a write, or undefined if the write is impossible. `revision` is the revision that the store returned
 * for this write, if any.
 */
function written(
  state: KeyValueState,
  operation: KeyValueWrite,
  revision: number | undefined,
): KeyValueState | undefined {
  const floor = floorWhere(state, operation.expect);
  if (floor === undefined || (revision !== undefined && revision <= floor)) return undefined;
  const value = operation.type === "put" ? operation.value : null;
  return { value, revision: revision ?? null, floor: revision ?? floor };
}

/**
 * Returns a lower bound for the key's revision (the new `floor`), assuming that the precondition `expect` holds.
 * Returns undefined if the precondition can't hold in this state.
 *
 * If several revisions are possible, the bound is the lowest. For example, if the key's revision is unknown and
 * `expect` is [5, 9], the bound is 5. A bound of 9 would wrongly rule out a later write at revision 7.
 */
function floorWhere(state: KeyValueState, expect: KeyValueExpectation | undefined): number | undefined {
  if (expect === undefined) return state.floor;
  if (expect === "absent") return state.value === null ? state.floor : undefined;
  if (state.value === null) return undefined;
  if (expect === "present") return state.floor;
  if ("value" in expect) return state.value === expect.value ? state.floor : undefined;
  const possible = expect.filter((revision) => mayHave(state, revision));
  return possible.length === 0 ? undefined : Math.min(...possible);
}

/**
 * The state after a write was refused because its precondition did not hold; undefined if the precondition must hold in
 * this state, or if `revision` contradicts the state.
 *
 * The model is lenient here: it does not remember which revisions a refusal rules out. Suppose the key's revision is
 * unknown, and a write that expects revision 5 is refused. The model still allows a later read to return revision 5.
 */
function refused(
  state: KeyValueState,
  expect: KeyValueExpectation,
  revision: number | null | undefined,
): KeyValueState | undefined {
  const known = typeof revision === "number" ? learned(state, revision) : state;
  if (known === undefined || (revision === null && state.value !== null)) return undefined;
  if (known.value !== null && known.revision === null && Array.isArray(expect)) return known;
  return floorWhere(known, expect) === undefined ? known : undefined;
}

function learned(state: KeyValueState, revision: number): KeyValueState | undefined {
  if (!mayHave(state, revision)) return undefined;
  return state.revision === revision ? state : { value: state.value, revision, floor: revision };
}

function mayHave({ value, revision: known, floor }: KeyValueState, revision: number): boolean {
  if (value === null) return false;
  return known === null ? revision > floor : revision === known;
}

/**
 * Returns false if the result is impossible in this state and in every later state. For example, once a key is at
 * revision 7, no call can return revision 5 any more, because revisions only increase.
 */
function isStillPossible(state: KeyValueState, _: KeyValueOperation, result: KeyValueResult): boolean {
  const revision =
    result.type === "entry" ? result.entry?.revision : result.type === "deleted" ? undefined : result.revision;
  if (typeof revision !== "number" || revision > state.floor) return true;
  return result.type !== "stored" && revision === state.revision;
}

function nameOf(value: string | null): string {
  return value === null ? "" : `=${value}`;
}

function operationText(operation: KeyValueOperation): string {
  if (operation.type === "get") return "get";
  const what = operation.type === "put" ? `put ${JSON.stringify(operation.value)}` : "delete";
  return operation.expect === undefined ? what : `${what} if ${expectationText(operation.expect)}`;
}

function expectationText(expect: KeyValueExpectation): string {
  if (typeof expect === "string") return expect;
  return "value" in expect ? JSON.stringify(expect.value) : `at ${expect.join(" or ")}`;
}

function resultText(result: KeyValueResult): string {
  switch (result.type) {
    case "entry":
      return result.entry === null ? "absent" : `${JSON.stringify(result.entry.value)}${at(result.entry.revision)}`;
    case "stored":
      return `${result.created === undefined ? "stored" : result.created ? "created" : "replaced"}${at(result.revision)}`;
    case "deleted":
      return result.existed === false ? "was absent" : "deleted";
    case "conflict":
      return result.revision === null ? "conflict, absent" : `conflict${at(result.revision)}`;
  }
}

function stateText({ value, revision, floor }: KeyValueState): string {
  if (value === null) return floor === 0 ? "absent" : `absent, above revision ${floor}`;
  return `${JSON.stringify(value)}${revision === null ? (floor === 0 ? "" : ` above revision ${floor}`) : at(revision)}`;
}

function needs(operation: KeyValueOperation, result: KeyValueResult): string {
  if (result.type === "entry") return result.entry === null ? "the key absent" : `the value ${resultText(result)}`;
  if (result.type === "conflict")
    return result.revision === undefined
      ? "a state that breaks the precondition"
      : result.revision === null
        ? "the key absent"
        : `the key${at(result.revision)}, which breaks the precondition`;
  const needed: string[] = [];
  if (operation.type !== "get" && operation.expect !== undefined)
    needed.push(
      `the key ${typeof operation.expect === "object" && "value" in operation.expect ? "with the value " : ""}${expectationText(operation.expect)}`,
    );
  const existed =
    result.type === "stored" ? (result.created === undefined ? undefined : !result.created) : result.existed;
  if (existed !== undefined) needed.push(existed ? "the key present" : "the key absent");
  if (result.type === "stored" && result.revision !== undefined)
    needed.push(`no earlier write at revision ${result.revision} or above`);
  return needed.join(", ") || "nothing";
}

function at(revision: number | undefined): string {
  return revision === undefined ? "" : ` at revision ${revision}`;
}
