import { digestOfRow } from "../../base/codec/digest.js";
import type { Tolerance } from "../../base/codec/freeze.js";
import { isBuffer } from "../../base/codec/plain-data.js";
import { freezeWithPrototypes } from "../../base/codec/prototypes.js";
import { type Hash, type Key, Rows, type RowsBuilder } from "../../base/codec/rows.js";
import { type Bound, boundsOf, checkedKey, compareKeys, keptKey, type Range } from "./keys.js";
import { BTree, type SortedMap } from "./tree.js";

type Tree<V> = SortedMap<Bound, V>;

const ROW: Tolerance = { has: isBuffer, name: "row" };

/** Makes a table that waits for `fill`. */
const FILLED_LATER: readonly never[] = [];

/** Hands a table its rows without another check. */
class Contents<V> {
  constructor(
    readonly tree: Tree<V> = new BTree<Bound, V>(undefined, compareKeys),
    public sum: Hash = { high: 0, low: 0 },
  ) {}

  /** Changes the tree, so no table may have it yet. */
  set(key: Key, row: V | undefined, old = this.tree.get(key)): this {
    if (old !== undefined) this.add(digestOfRow(key, old), -1);
    if (row === undefined) return (this.tree.delete(key), this);
    this.tree.set(key, row);
    return this.add(digestOfRow(key, row), 1);
  }

  private add({ high, low }: Hash, sign: 1 | -1): this {
    this.sum = { high: (this.sum.high + sign * high) | 0, low: (this.sum.low + sign * low) | 0 };
    return this;
  }
}

/**
 * An immutable table for a reducer's state, ordered by its keys. A change returns a new table that shares all other rows
 * with the old one, so an action costs little more with a million rows than with ten.
 *
 * A key is a finite number, a string, or a flat array of them. Numbers sort before strings, and strings before arrays.
 * A row is plain data without tables. `with` freezes it. For an index, keep a second table.
 *
 * `structuredClone` and `{ ...table }` can't copy a table. Avoid paths inside a large table in `compare.ignore`: they
 * make the members read its rows at each comparison.
 *
 * @example
 * const reducer = (todos: Table<Todo>, todo: Todo) => todos.with([todo.user, todo.id], todo);
 * const store = await openReplicated({ node, reducer, initial: new Table<Todo>() });
 * store.state.value.range({ prefix: ['ann'], limit: 20 });
 */
export class Table<V, K extends Key = Key> extends Rows implements Iterable<[K, V]> {
  declare readonly size: number;
  /** @internal */
  declare readonly sum: Hash;
  declare private readonly tree: Tree<V>;

  /** @throws like `with`. */
  constructor(entries: Iterable<readonly [K, V]> = []) {
    super();
    if (new.target !== Table) throw new TypeError("a Table has no subclasses, because a snapshot would lose them");
    if (entries !== FILLED_LATER) fill(this, contentsOf(entries));
  }

  get(key: K): V | undefined {
    return this.tree.get(checkedKey(key));
  }

  has(key: K): boolean {
    return this.get(key) !== undefined;
  }

  /**
   * Returns a table in which the key has this row.
   * @throws {TypeError | EncodingError} if the key is no key, or the row is undefined or no plain data.
   */
  with(key: K, row: V): Table<V, K> {
    const old = this.get(key);
    return row === old && row !== undefined && row !== 0 ? this : this.changed(key, checkedRow(row, old), old);
  }

  /** Returns a table without this key. */
  without(key: K): Table<V, K> {
    const old = this.get(key);
    return old === undefined ? this : this.changed(key, undefined, old);
  }

  /** Returns the rows of a range, in the order of their keys. */
  range(range: Range = {}): V[] {
    return Array.from(this.entries(range), ([, row]) => row);
  }

  /** Like `range`, but with the keys, and one row at a time. */
  *entries(range: Range = {}): IterableIterator<[K, V]> {
    const { low, high } = boundsOf(range);
    const { reverse = false, limit = Infinity } = range;
    const entries = reverse ? this.tree.entriesReversed(high, undefined, true) : this.tree.entries(low);
    const end = reverse ? low : high;
    let left = limit;
    for (const entry of entries) {
      if (left === 0 || (end !== undefined && compareKeys(entry[0], end) < 0 === reverse)) return;
      left -= 1;
      yield entry as [K, V];
    }
  }

  [Symbol.iterator](): IterableIterator<[K, V]> {
    return this.tree.entries() as IterableIterator<[K, V]>;
  }

  /** All keys with their rows, as the constructor takes them. */
  toJSON(): [K, V][] {
    return [...this];
  }

  /** @internal */
  // eslint-disable-next-line @typescript-eslint/class-literal-property-style -- a field would be in every table
  get [Symbol.toStringTag](): string {
    return "Table";
  }

  /** @internal */
  [Symbol.for("nodejs.util.inspect.custom")](
    depth: number,
    options: object,
    inspect: (value: unknown, options: object) => string,
  ): string {
    const first = new Map(this.entries({ limit: 100 }));
    const rows = inspect(first, { ...options, depth }).replace(/^Map\(\d+\)/, "");
    return `Table(${this.size})${depth < 0 ? "" : rows}${this.size > first.size ? " …" : ""}`;
  }

  /**
   * Another table with the same rows.
   * @internal
   */
  copy(): Table<V, K> {
    return fill(new Table<V, K>(FILLED_LATER), new Contents(this.tree.clone(), this.sum));
  }

  private changed(key: K, row: V | undefined, old: V | undefined): Table<V, K> {
    return fill(new Table<V, K>(FILLED_LATER), new Contents(this.tree.clone(), this.sum).set(keptKey(key), row, old));
  }
}

/** Builds a table from the rows of a snapshot, which the decoder has checked and frozen. */
export function tableBuilder(): RowsBuilder {
  const contents = new Contents<unknown>();
  const table = new Table<unknown>(FILLED_LATER);
  return {
    table,
    add: (key, row) => void contents.set(checkedKey(key), row),
    finish: () => fill(table, contents),
  };
}

function fill<V, K extends Key>(table: Table<V, K>, { tree, sum }: Contents<V>): Table<V, K> {
  const fields: { size: number; sum: Hash } = table;
  fields.size = tree.size;
  fields.sum = sum;
  // Not enumerable, because equal tables may have differently shaped trees. Not `#tree`, because a proxy hides that.
  Object.defineProperty(table, "tree", { value: tree });
  Object.freeze(table);
  return table;
}

function contentsOf<V>(entries: Iterable<readonly [Key, V]>): Contents<V> {
  const contents = new Contents<V>();
  for (const entry of entries) {
    if (!Array.isArray(entry)) throw new TypeError("a Table is made of pairs [key, row], as from Object.entries()");
    contents.set(keptKey(checkedKey(entry[0])), checkedRow(entry[1], undefined));
  }
  return contents;
}

function checkedRow<V>(row: V, old: V | undefined): V {
  if (row === undefined) throw new TypeError("a row of a Table must not be undefined; call without() to remove one");
  return freezeWithPrototypes(row, old, ROW);
}
