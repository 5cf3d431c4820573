import type { Warn } from "../../base/warning.js";
import { freezeState, type Tolerance } from "../../base/codec/freeze.js";
import { freezeDate } from "../../base/codec/frozen-date.js";
import { isBuffer, kindOf } from "../../base/codec/plain-data.js";
import { freezeWithPrototypes } from "../../base/codec/prototypes.js";

/**
 * Moves the state of a store without a `stateCodec` between two kinds of actions (see `Committed.isUnchecked`). An
 * unchecked action gets a state that it may change, and may return anything. Any other action gets a frozen state, and
 * must add only plain data.
 *
 * Freezing again matters for more than snapshots. A node that has restored a snapshot has a frozen state of plain data.
 * A node that has applied the unchecked actions itself must accept and refuse the same actions as that node.
 */
export class StateGuard {
  private isThawed = false;
  /** True if the state may have a `Buffer` from a snapshot or from `initial` that is not in `tolerated` yet. */
  private mayHaveRestoredBuffers = true;
  /** What unchecked actions have put into the state although it is not plain data, such as a `Buffer`. */
  private readonly tolerated = new WeakSet<object>();

  private hasAdvised = false;

  private readonly withBuffers: Tolerance = {
    has: (value) => isBuffer(value) || this.tolerated.has(value),
    onLargeCopy: (path, keys) => {
      if (this.hasAdvised) return;
      this.hasAdvised = true;
      this.warn(
        "RXRAFT_LARGE_OBJECT",
        `an action has copied all ${keys} keys of ${path}; a Table would be much faster`,
        `an action has copied all ${keys} keys of an object, which the process warning names; a Table would be much faster`,
      );
    },
  };

  constructor(private readonly warn: Warn) {}

  /** Returns the state for an unchecked action. */
  thawed<S>(state: S): S {
    if (this.isThawed) return state;
    const copy = copyOf(state);
    this.isThawed = true;
    return copy;
  }

  /** Freezes the state, if an unchecked action has made it. */
  freeze(state: unknown): void {
    if (this.isThawed) this.freezeAny(state, new Set());
    this.isThawed = false;
  }

  /** Like `freezeState`. `previous` must be frozen. */
  checked<S>(state: S, previous: S, allowsBuffers: boolean): S {
    if (allowsBuffers) return freezeState(state, previous, this.withBuffers);
    return freezeState(state, previous, { has: (value) => this.isTolerated(value, previous) });
  }

  /** Like `checked` with buffers, but returns a copy if the state has objects without a prototype. */
  checkedOrCopied<S>(state: S, previous: S): S {
    return freezeWithPrototypes(state, previous, this.withBuffers);
  }

  /** Notes that a frozen state has replaced the state. */
  reset(): void {
    this.isThawed = false;
    this.mayHaveRestoredBuffers = true;
  }

  /** Searches a restored state only when an action is about to be refused, because the state may be large. */
  private isTolerated(value: object, previous: unknown): boolean {
    if (this.mayHaveRestoredBuffers && isBuffer(value)) {
      this.freezeAny(previous, new Set());
      this.mayHaveRestoredBuffers = false;
    }
    return this.tolerated.has(value);
  }

  private freezeAny(value: unknown, seen: Set<unknown>): void {
    if (typeof value !== "object" || value === null || seen.has(value)) return;
    seen.add(value);
    if (kindOf(value) === "date" && Object.isExtensible(value)) freezeDate(value as Date);
    if (!isContainer(value) || Object.getPrototypeOf(value) === null) this.tolerated.add(value);
    if (isContainer(value)) for (const child of Object.values(Object.freeze(value))) this.freezeAny(child, seen);
  }
}

/** Copies all arrays and plain objects in a value. */
export function copyOf<T>(value: T): T {
  return thaw(value, new Map()) as T;
}

/** Copies all arrays and objects. One that occurs twice is copied once. */
function thaw(value: unknown, copies: Map<unknown, object>): unknown {
  if (!isContainer(value)) return value;
  const known = copies.get(value);
  if (known !== undefined) return known;
  const copy = Array.isArray(value)
    ? new Array<unknown>(value.length)
    : (Object.create(Object.getPrototypeOf(value) as object | null) as object);
  copies.set(value, copy);
  // An assignment would take the key `__proto__` for the prototype.
  for (const [key, child] of Object.entries(value))
    Object.defineProperty(copy, key, {
      value: thaw(child, copies),
      writable: true,
      enumerable: true,
      configurable: true,
    });
  return copy;
}

function isContainer(value: unknown): value is object {
  const kind = kindOf(value);
  return kind === "array" || kind === "object";
}
