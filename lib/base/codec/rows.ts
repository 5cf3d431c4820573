/** A key of a `Table`: a finite number, a string, or a flat array of them. */
export type Key = number | string | readonly (number | string)[];

/** A 64-bit hash, or a sum of such hashes. */
export interface Hash {
  readonly high: number;
  readonly low: number;
}

/** A copy of a table's fields has no rows. This field makes such a copy fail, or be refused as a state. */
export function aTableCannotBeCopied(): void {
  // only its identity counts
}

/** What encoder and digest know of a `Table`. They don't import the class, so that no client loads its tree. */
export abstract class Rows {
  /** @internal */
  readonly mark = aTableCannotBeCopied;
  /** The number of rows. */
  abstract readonly size: number;
  /**
   * The sum of the hashes of all rows with their keys. So a comparison of members never walks a table.
   * @internal
   */
  abstract readonly sum: Hash;
  abstract [Symbol.iterator](): Iterator<readonly [Key, unknown]>;
}

/** Gives a key, then its row, then the next key. The caller knows how many there are. A generator would be slower. */
export interface Cells {
  next(): unknown;
}

export class CellsOfTable implements Cells {
  private readonly entries: Iterator<readonly [Key, unknown]>;
  /** Undefined if a key comes next. No row is undefined. */
  private row: unknown;

  constructor(table: Rows) {
    this.entries = table[Symbol.iterator]();
  }

  next(): unknown {
    const { row } = this;
    this.row = undefined;
    if (row !== undefined) return row;
    const entry = this.entries.next().value as readonly [Key, unknown];
    this.row = entry[1];
    return entry[0];
  }
}

/** Takes the rows of a snapshot in the order of their keys, and then makes their table. */
export interface RowsBuilder {
  /** A state may contain it at once, but it works only after `finish`. */
  readonly table: Rows;
  /** @throws if the key is no key. */
  add(key: unknown, row: unknown): void;
  finish(): Rows;
}

/** Stands for a key in a path, such as `ann/3` in `state.todos.ann/3.title`. */
export function nameOf(key: Key): string {
  return typeof key === "object" ? key.join("/") : String(key);
}
