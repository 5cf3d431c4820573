import { freezeState, type Tolerance } from "./freeze.js";
import { isFrozenDate } from "./frozen-date.js";
import { isLenient } from "./leniency.js";
import { kindOf, MAX_DEPTH } from "./plain-data.js";

function lacksPrototype(value: object): boolean {
  return Object.getPrototypeOf(value) === null;
}

/** True for a `Date` that the application has frozen itself, so that `freezeDate` can't change it. */
function isFixedDate(value: unknown): boolean {
  return !isLenient() && kindOf(value) === "date" && !Object.isExtensible(value) && !isFrozenDate(value as Date);
}

function needsOwnCopy(value: object): boolean {
  return lacksPrototype(value) || isFixedDate(value);
}

/**
 * Like `freezeState`, but the result has an ordinary copy of each object without a prototype, as `Object.groupBy` makes
 * it. A snapshot does the same, so all nodes have the same state. It also copies each `Date` that `isFixedDate`.
 */
export function freezeWithPrototypes<S>(state: S, previous?: S, tolerated?: Tolerance): S {
  let needsCopy = false as boolean;
  const has = (value: object): boolean => tolerated?.has(value) === true || (needsOwnCopy(value) && (needsCopy = true));
  freezeState(state, previous, { ...tolerated, has });
  return needsCopy ? freezeState(visit(state, previous, 0, new Map()) as S, previous, tolerated) : state;
}

/** Copies the objects without a prototype, and those that contain them. Skips what `previous` has at the same path. */
function visit(value: unknown, previous: unknown, depth: number, results: Map<unknown, unknown>): unknown {
  const kind = kindOf(value);
  if (isFixedDate(value) && !results.has(value)) results.set(value, new Date(value as Date));
  if (value !== previous && results.has(value)) return results.get(value);
  if (value === previous || (kind !== "array" && kind !== "object") || depth > MAX_DEPTH) return value;
  results.set(value, value); // ends a cycle, which `freezeState` then refuses
  const before = Object(previous) as Readonly<Record<string, unknown>>;
  const entries = Object.entries(value as object);
  const visited = entries.map(([key, child]) => [key, visit(child, before[key], depth + 1, results)] as const);
  const isSame = visited.every(([, child], i) => Object.is(child, entries[i]?.[1]));
  if (isSame && !lacksPrototype(value as object)) return value;
  const fields = Object.fromEntries(visited);
  results.set(value, Array.isArray(value) ? Object.assign(new Array<unknown>(value.length), fields) : fields);
  return results.get(value);
}
