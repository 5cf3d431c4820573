/**
 * Lets an encoded state keep its shared objects shared. Encoder and decoder number the arrays, objects, dates, bytes and
 * tables in the order in which they begin, and an object that occurs again is written as its number.
 *
 * Numbering all rows of a large table would take much time and memory. So the rows come last, and each may refer only to
 * itself, and to what is outside the tables. The next row uses its numbers again.
 */
import { type Cells, CellsOfTable, type Rows } from "./rows.js";

/** A `Map` takes at most 2^24 keys, and blocks the thread while it grows. */
const MAX_MAP_SIZE = 1 << 19;
/** Up to this length, searching a list is faster than filling a `Map`. */
const MAX_LIST_LENGTH = 16;

/** The encoder's side. Its cells are those of the postponed tables, beginning with the last table. */
export class WrittenObjects implements Cells {
  private readonly outer = new Numbering();
  /** The objects of the current row; null before the first row. */
  private row: Numbering | null = null;
  private readonly tables: Rows[] = [];
  private cells: Cells | null = null;
  private cellsLeft = 0;

  /** Returns the number of an object that was written before. Otherwise numbers it, and returns undefined. */
  find(value: unknown): number | undefined {
    if (typeof value !== "object" || value === null) return undefined;
    const { outer, row } = this;
    const number = outer.numberOf(value) ?? row?.numberOf(value);
    if (number === undefined) (row ?? outer).add(value);
    return number;
  }

  postpone(table: Rows): void {
    if (table.size > 0) this.tables.push(table);
  }

  next(): unknown {
    if (this.cellsLeft === 0) {
      const table = this.tables.pop() as Rows;
      [this.cells, this.cellsLeft] = [new CellsOfTable(table), 2 * table.size];
    }
    if (this.cellsLeft-- % 2 === 0) (this.row ??= new Numbering(this.outer.count)).clear();
    return this.cells?.next();
  }
}

class Numbering {
  count = 0;
  private readonly list: object[] = [];
  /** For the objects beyond the list. */
  private maps: Map<object, number>[] = [];

  constructor(private readonly firstNumber = 0) {}

  numberOf(value: object): number | undefined {
    const { list, count, firstNumber } = this;
    for (let at = 0; at < count && at < MAX_LIST_LENGTH; at += 1) if (list[at] === value) return firstNumber + at;
    if (count <= MAX_LIST_LENGTH) return undefined;
    for (const map of this.maps) {
      const number = map.get(value);
      if (number !== undefined) return number;
    }
    return undefined;
  }

  add(value: object): void {
    const at = this.count++;
    if (at < MAX_LIST_LENGTH) this.list[at] = value;
    else (this.maps[Math.floor(at / MAX_MAP_SIZE)] ??= new Map()).set(value, this.firstNumber + at);
  }

  clear(): void {
    if (this.count > MAX_LIST_LENGTH) this.maps = [];
    this.count = 0;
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
