/** Bounds the numbers that an insertion or a removal moves. */
const PAGE_LENGTH = 512;

/** The rowids of a database's timers in the order of firing: by time, and then in the order of `add`. */
export class DueOrder {
  /** No page is empty. */
  private readonly pages: Page[] = [];

  /** Infinity if there is no timer. */
  get firstTime(): number {
    return this.pages[0]?.timeAt(0) ?? Infinity;
  }

  /** The first rowids whose time has come at `now`. */
  due(now: number, limit: number): number[] {
    const due: number[] = [];
    for (const page of this.pages)
      for (let at = 0; at < page.length; at += 1) {
        if (page.timeAt(at) > now || due.length === limit) return due;
        due.push(page.rowidAt(at));
      }
    return due;
  }

  add(time: number, rowid: number): void {
    const number = this.pageFor(time, Infinity);
    const page = (this.pages[number] ??= new Page());
    const at = countWhile(page.length, (each) => page.timeAt(each) <= time);
    page.insert(at, time, rowid);
    if (page.length < PAGE_LENGTH) return;
    // Most timers are set to `now` plus a constant, and so come last. They leave full pages behind.
    const isLast = at === PAGE_LENGTH - 1 && number === this.pages.length - 1;
    this.pages.splice(number + 1, 0, new Page().take(page, isLast ? at : PAGE_LENGTH / 2));
  }

  /** Returns false if the timer is not here. */
  delete(time: number, rowid: number): boolean {
    // A new row gets the highest rowid, so the search finds it even among equal times. But a due will keeps its old one.
    let number = this.pageFor(time, rowid);
    if (this.pages[number]?.remove(rowid) !== true) number = this.pages.findIndex((page) => page.remove(rowid));
    if (number < 0) return false;
    if (this.pages[number]?.length === 0) this.pages.splice(number, 1);
    this.joinWithPrevious(number + 1);
    this.joinWithPrevious(number);
    return true;
  }

  /** The last page that doesn't begin after this timer, or else the first page. */
  private pageFor(time: number, rowid: number): number {
    const count = countWhile(this.pages.length, (number) => {
      const page = this.pages[number] as Page;
      return page.timeAt(0) < time || (page.timeAt(0) === time && page.rowidAt(0) <= rowid);
    });
    return Math.max(0, count - 1);
  }

  /** Otherwise, after most timers have been cancelled, each of the others could have a page of its own. */
  private joinWithPrevious(number: number): void {
    const [previous, page] = [this.pages[number - 1], this.pages[number]];
    if (previous === undefined || page === undefined || previous.length + page.length >= PAGE_LENGTH / 2) return;
    previous.take(page, 0);
    this.pages.splice(number, 1);
  }
}

/** A timer takes 16 bytes here, outside the heap. */
class Page {
  length = 0;
  private readonly times = new Float64Array(PAGE_LENGTH);
  private readonly rowids = new Float64Array(PAGE_LENGTH);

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

  /** Moves the timers of `other`, from `start` on, to the end of this page. */
  take(other: Page, start: number): this {
    for (let at = start; at < other.length; at += 1) this.insert(this.length, other.timeAt(at), other.rowidAt(at));
    other.length = start;
    return this;
  }
}

/** Counts the positions below `length` that pass, by binary search. They must come before all others. */
function countWhile(length: number, passes: (at: number) => boolean): number {
  let [low, high] = [0, length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (passes(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
