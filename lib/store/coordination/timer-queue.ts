import { BTree } from "../table/tree.js";

/** An item of a `TimerQueue`. Only the queue touches its neighbours, which are null unless it is in the list. */
export interface Queued<T> {
  readonly time: number;
  /** Decides between equal times. No two items have the same. */
  readonly order: number;
  previous: T | null;
  next: T | null;
}

/**
 * Keeps timers in the order of firing. Most are set to `now` plus a constant, and so arrive in that order. They form a
 * linked list, where adding and removing need no search. Only the others go into a tree.
 */
export class TimerQueue<T extends Queued<T>> {
  private head: T | null = null;
  private tail: T | null = null;
  private readonly tree = new BTree<T, undefined>(undefined, compareQueued);

  get first(): T | undefined {
    const inTree = this.tree.minKey();
    return this.head === null || (inTree !== undefined && isBefore(inTree, this.head)) ? inTree : this.head;
  }

  add(item: T): void {
    // Otherwise one distant timer at the end of the list would keep all others out of it.
    if (this.tail !== null && isBefore(item, this.tail)) this.moveToTree(this.tail);
    if (this.tail !== null && isBefore(item, this.tail)) this.tree.set(item, undefined);
    else this.append(item);
  }

  /** Returns false if the item is not in the queue. */
  delete(item: T): boolean {
    if (item.previous === null && item !== this.head) return this.tree.delete(item);
    this.unlink(item);
    return true;
  }

  /** The queue must not change during the iteration. */
  *[Symbol.iterator](): IterableIterator<T> {
    let listed = this.head;
    for (const inTree of this.tree.keys()) {
      for (; listed !== null && isBefore(listed, inTree); listed = listed.next) yield listed;
      yield inTree;
    }
    for (; listed !== null; listed = listed.next) yield listed;
  }

  private moveToTree(item: T): void {
    this.unlink(item);
    this.tree.set(item, undefined);
  }

  private append(item: T): void {
    item.previous = this.tail;
    if (this.tail === null) this.head = item;
    else this.tail.next = item;
    this.tail = item;
  }

  private unlink(item: T): void {
    const { previous, next } = item;
    if (previous === null) this.head = next;
    else previous.next = next;
    if (next === null) this.tail = previous;
    else next.previous = previous;
    item.previous = item.next = null;
  }
}

export function compareQueued<T>(a: Queued<T>, b: Queued<T>): number {
  return a.time === b.time ? a.order - b.order : a.time < b.time ? -1 : 1;
}

function isBefore<T>(a: Queued<T>, b: Queued<T>): boolean {
  return compareQueued(a, b) < 0;
}
