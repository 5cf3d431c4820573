/**
 * Without "use strict", JavaScript ignores an assignment to a frozen object. Such a reducer's action would be acknowledged,
 * and store nothing. So an action that has changed nothing runs again, on a stand-in of the state that notices a write.
 */
import { isEqual } from "../../base/codec/patch.js";
import { kindOf } from "../../base/codec/plain-data.js";
import type { Key } from "../../base/codec/rows.js";
import { withKind } from "../exceptions.js";
import { Table } from "../table/table.js";

/**
 * What a member may spend in vain on the actions of one type. A reducer may return a copy that equals the state, and only
 * a comparison shows that.
 */
const BUDGET = { comparisons: 100, reruns: 100 };
/** All further types share one budget. */
const MAX_TYPES = 100;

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
  private readonly budgets = new Map<unknown, typeof BUDGET>();

  /** True if the action has changed nothing, and its budget lets it run again. */
  isSuspect(action: unknown, previous: unknown, next: unknown): boolean {
    const budget = this.budgetOf(action);
    if (next === previous) return budget.reruns > 0;
    if (budget.comparisons === 0) return false;
    budget.comparisons -= 1;
    return budget.reruns > 0 && isEqual(previous, next, 0);
  }

  /** Like `lostWriteOf`. Finding a write renews the budget, so that every such call fails. */
  check<S>(action: unknown, state: S, rerun: (state: S) => unknown): LostWriteError | null {
    const lost = lostWriteOf(state, rerun);
    if (lost === null) this.budgetOf(action).reruns -= 1;
    else Object.assign(this.budgetOf(action), BUDGET);
    return lost;
  }

  private budgetOf(action: unknown): typeof BUDGET {
    const type = typeOf(action);
    return this.budgets.get(type) ?? this.newBudget(this.budgets.size < MAX_TYPES ? type : null);
  }

  private newBudget(type: string | null): typeof BUDGET {
    const budget = this.budgets.get(type) ?? { ...BUDGET };
    this.budgets.set(type, budget);
    return budget;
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

function typeOf(action: unknown): string | null {
  const type = Array.isArray(action) ? (action[0] as unknown) : (action as { readonly type?: unknown } | null)?.type;
  return typeof type === "string" && type.length <= 100 ? type : null;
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
      isExtensible(copy) {
        hasAsked = true;
        return Object.isExtensible(copy);
      },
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
