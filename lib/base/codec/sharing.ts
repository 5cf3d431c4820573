/**
 * Lets an encoded state keep its shared objects shared. Encoder and decoder number the arrays, objects, dates, bytes and
 * tables in the order in which they begin, and an object that occurs again is written as its number.
 *
 * Numbering all rows of a large table would take much time and memory. So the rows come last, and each may refer only to
 * itself, and to what is outside the tables. The next row uses its numbers again.
 */
import type { Rows } from "./rows.js";

/** A `Map` takes at most 2^24 keys, and blocks the thread while it grows. */
const MAX_MAP_SIZE = 1 << 22;
/** Up to this length, searching a list is faster than filling a `Map`. */
const MAX_LIST_LENGTH = 16;

/** The encoder's side. */
export class WrittenObjects {
  private readonly outer = [new Map<object, number>()];
  private outerCount = 0;
  private readonly tables: Rows[] = [];
  /** The objects of the current row; null before the first row. */
  private row: RowObjects | null = null;

  /** Returns the number of an object that was written before. Otherwise numbers it, and returns undefined. */
  find(value: object): number | undefined {
    for (const numbers of this.outer) {
      const number = numbers.get(value);
      if (number !== undefined) return number;
    }
    if (this.row === null) return void this.addOuter(value);
    const inRow = this.row.find(value);
    return inRow === undefined ? undefined : this.outerCount + inRow;
  }

  postpone(table: Rows): void {
    this.tables.push(table);
  }

  /** The keys and rows of the postponed tables, beginning with the last table. */
  *cells(): Generator {
    this.row = new RowObjects();
    for (const table of this.tables.reverse())
      for (const [key, row] of table) {
        this.row.clear();
        yield key;
        yield row;
      }
  }

  private addOuter(value: object): void {
    const numbers = this.outer.at(-1) as Map<object, number>;
    if (numbers.set(value, this.outerCount++).size === MAX_MAP_SIZE) this.outer.push(new Map());
  }
}

class RowObjects {
  private readonly first: object[] = [];
  private others: Map<object, number> | null = null;
  private count = 0;

  /** Like `WrittenObjects.find`. */
  find(value: object): number | undefined {
    const { first, count } = this;
    for (let at = 0; at < count && at < MAX_LIST_LENGTH; at += 1) if (first[at] === value) return at;
    const number = this.others?.get(value);
    if (number !== undefined) return number;
    if (count < MAX_LIST_LENGTH) first[count] = value;
    else (this.others ??= new Map()).set(value, count);
    this.count += 1;
    return undefined;
  }

  clear(): void {
    this.count = 0;
    this.others = null;
  }
}

/** The decoder's side. */
export class ReadObjects {
  /** The number that the next object gets. Lowering it forgets the latest ones. */
  count = 0;
  private readonly objects: object[] = [];

  add(value: object): void {
    this.objects[this.count++] = value;
  }

  at(number: number): object | undefined {
    return number < this.count ? this.objects[number] : undefined;
  }
}
