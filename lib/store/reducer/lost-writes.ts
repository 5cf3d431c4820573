/**
 * Without "use strict", JavaScript ignores an assignment to a frozen object. Such a reducer's action would be acknowledged,
 * and store nothing. So an action that has changed nothing runs again, on a stand-in of the state that notices a write.
 */
import { isEqual } from "../../base/codec/patch.js";
import { kindOf } from "../../base/codec/plain-data.js";
import type { Key } from "../../base/codec/rows.js";
import { fieldsOf } from "../../base/fields.js";
import { withKind } from "../exceptions.js";
import { Table } from "../table/table.js";

/** How often the actions of one type may run again in vain, and for how many types. */
const MAX_RERUNS = { ofType: 100, types: 100 };
/** A reducer may return a copy that equals the state. Finding that out takes time, so it is done only so often. */
const MAX_COMPARISONS = 10_000;

/** Its message quotes no data, so the caller gets it. */
export class LostWriteError extends TypeError {
  constructor() {
    super(
      'it has assigned to the frozen state, which JavaScript ignores without "use strict"; return a changed copy, such as { ...state, count }',
    );
    withKind(this, "bug");
  }
}

/** Decides which actions of one member run again. */
export class LostWrites {
  private readonly rerunsByType = new Map<string, number>();
  private comparisons = 0;

  /** True if the action has changed nothing, and the limits let it run again. */
  isSuspect(action: unknown, previous: unknown, next: unknown): boolean {
    if (typeof next !== "object") return false;
    if (next !== previous && (this.comparisons++ >= MAX_COMPARISONS || !isEqual(previous, next, 0))) return false;
    const reruns = this.rerunsByType.get(typeOf(action));
    return reruns === undefined ? this.rerunsByType.size < MAX_RERUNS.types : reruns < MAX_RERUNS.ofType;
  }

  /** Like `lostWriteOf`. A rerun that finds a write counts against no limit. */
  check<S>(action: unknown, state: S, rerun: (state: S) => unknown): LostWriteError | null {
    const lost = lostWriteOf(state, rerun);
    const type = typeOf(action);
    if (lost === null) this.rerunsByType.set(type, (this.rerunsByType.get(type) ?? 0) + 1);
    else this.comparisons = 0;
    return lost;
  }
}

/** Runs an accepted action again. The stack of the result shows its first assignment to the state. */
export function lostWriteOf<S>(state: S, rerun: (state: S) => unknown): LostWriteError | null {
  const standIns = new StandIns();
  try {
    rerun(standIns.of(state));
  } catch {
    // The action has worked on the real state. So either it has met a write, or it can't work with a proxy.
  }
  return standIns.lost;
}

function typeOf(action: unknown): string {
  const { type } = fieldsOf(action);
  return typeof type === "string" ? type.slice(0, 100) : "";
}

/** Makes one stand-in for each part of a state that the reducer reaches. */
class StandIns {
  lost: LostWriteError | null = null;
  private readonly made = new Map<unknown, unknown>();

  of<T>(value: T): T {
    if (typeof value !== "object" || value === null) return value;
    if (!this.made.has(value)) this.made.set(value, this.newOf(value));
    return this.made.get(value) as T;
  }

  /** A reducer can change bytes in place, and in an old entry a date too. That must not happen twice. */
  private newOf(value: object): object {
    if (value instanceof Table) return this.ofTable(value as Table<unknown>);
    const kind = kindOf(value);
    if (kind === "bytes") return Uint8Array.prototype.slice.call(value);
    if (kind === "date") return new Date(value as Date);
    return kind === null ? value : this.ofContainer(value);
  }

  /** The target is a copy, because the proxy of a frozen object must return its very children. */
  private ofContainer(container: object): object {
    let hasAsked = false;
    const write = (changesIt: boolean): boolean => {
      if (changesIt && !hasAsked) throw (this.lost ??= new LostWriteError());
      return true;
    };
    const proxy: object = new Proxy(Array.isArray(container) ? [...(container as unknown[])] : { ...container }, {
      get: (copy, key) =>
        Object.hasOwn(copy, key) ? this.of<unknown>(Reflect.get(copy, key)) : (Reflect.get(copy, key) as unknown),
      getOwnPropertyDescriptor: (copy, key) => {
        const descriptor = Reflect.getOwnPropertyDescriptor(copy, key);
        return descriptor && { ...descriptor, value: this.of<unknown>(descriptor.value) };
      },
      set: (copy, key, value, receiver) =>
        write(receiver === proxy && !Object.is(value, this.of<unknown>(Reflect.get(copy, key)))),
      deleteProperty: (copy, key) => write(Object.hasOwn(copy, key)),
      // Code that asks whether an object is frozen would not have written to the real one.
      isExtensible: (copy) => (hasAsked = true) && Object.isExtensible(copy),
    });
    return proxy;
  }

  private ofTable(table: Table<unknown>): Table<unknown> {
    const entries: Table<unknown>["entries"] = (range) => this.ofRows(table.entries(range));
    const get: Table<unknown>["get"] = (key) => this.of(table.get(key));
    return Object.assign(Object.create(table) as Table<unknown>, { get, entries, [Symbol.iterator]: entries });
  }

  private *ofRows(rows: Iterable<[Key, unknown]>): IterableIterator<[Key, unknown]> {
    for (const [key, row] of rows) yield [key, this.of(row)];
  }
}
