import { binarySearch } from "../../core/binary-search.js";

/** Bounds the numbers that an insertion or a removal moves. */
const BLOCK_LENGTH = 512;

/** The rowids of a database's timers in the order of firing: by time, and then in the order of `add`. */
export class DueOrder {
  /** No block is empty. */
  private readonly blocks: Block[] = [];

  /** Infinity if there is no timer. */
  get firstTime(): number {
    return this.blocks[0]?.timeAt(0) ?? Infinity;
  }

  /** The first rowids whose time has come at `now`. */
  due(now: number, limit: number): number[] {
    const due: number[] = [];
    for (const block of this.blocks)
      for (let at = 0; at < block.length; at += 1) {
        if (block.timeAt(at) > now || due.length === limit) return due;
        due.push(block.rowidAt(at));
      }
    return due;
  }

  add(time: number, rowid: number): void {
    const number = this.blockFor(time, Infinity);
    const block = (this.blocks[number] ??= new Block());
    const at = binarySearch(0, block.length, (each) => block.timeAt(each) > time);
    block.insert(at, time, rowid);
    if (block.length < BLOCK_LENGTH) return;
    // Most timers are set to `now` plus a constant, and so come last. They leave full blocks behind.
    const isLast = at === BLOCK_LENGTH - 1 && number === this.blocks.length - 1;
    this.blocks.splice(number + 1, 0, new Block().take(block, isLast ? at : BLOCK_LENGTH / 2));
  }

  /** Returns false if the timer is not here. */
  delete(time: number, rowid: number): boolean {
    // A new row gets the highest rowid, so the search finds it even among equal times. But a due will keeps its old one.
    let number = this.blockFor(time, rowid);
    if (this.blocks[number]?.remove(rowid) !== true) number = this.blocks.findIndex((block) => block.remove(rowid));
    if (number < 0) return false;
    if (this.blocks[number]?.length === 0) this.blocks.splice(number, 1);
    this.joinWithPrevious(number + 1);
    this.joinWithPrevious(number);
    return true;
  }

  /** The last block that doesn't begin after this timer, or else the first block. */
  private blockFor(time: number, rowid: number): number {
    const firstLater = binarySearch(0, this.blocks.length, (number) => {
      const block = this.blocks[number] as Block;
      return block.timeAt(0) > time || (block.timeAt(0) === time && block.rowidAt(0) > rowid);
    });
    return Math.max(0, firstLater - 1);
  }

  /** Otherwise, after most timers have been cancelled, each of the others could have a block of its own. */
  private joinWithPrevious(number: number): void {
    const [previous, block] = [this.blocks[number - 1], this.blocks[number]];
    if (previous === undefined || block === undefined || previous.length + block.length >= BLOCK_LENGTH / 2) return;
    previous.take(block, 0);
    this.blocks.splice(number, 1);
  }
}

/** A timer takes 16 bytes here, outside the heap. */
class Block {
  length = 0;
  private readonly times = new Float64Array(BLOCK_LENGTH);
  private readonly rowids = new Float64Array(BLOCK_LENGTH);

  timeAt(at: number): number {
    return this.times[at] as number;
  }

  rowidAt(at: number): number {
    return this.rowids[at] as number;
  }

  insert(at: number, time: number, rowid: number): void {
    this.times.copyWithin(at + 1, at, this.length);
    this.rowids.copyWithin(at + 1, at, this.length);
    this.times[at] = time;
    this.rowids[at] = rowid;
    this.length += 1;
  }

  /** Returns false if the timer is not here. */
  remove(rowid: number): boolean {
    const at = this.rowids.indexOf(rowid);
    if (at < 0 || at >= this.length) return false;
    this.times.copyWithin(at, at + 1, this.length);
    this.rowids.copyWithin(at, at + 1, this.length);
    this.length -= 1;
    return true;
  }

  /** Moves the timers of `other`, from `start` on, to the end of this block. */
  take(other: Block, start: number): this {
    for (let at = start; at < other.length; at += 1) this.insert(this.length, other.timeAt(at), other.rowidAt(at));
    other.length = start;
    return this;
  }
}
