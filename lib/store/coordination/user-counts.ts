import { invariant } from "../../core/invariant.js";

/** The most items of one kind that a table holds. They decide what a command does, so a change needs a new format. */
export interface Capacity {
  readonly all: number;
  /** Keeps one user from filling the table. It does not apply to the user "". */
  readonly ofUser: number;
}

/** Counts the items of a table, in all and for each user. */
export class UserCounts {
  size = 0;
  private readonly users = new Map<string, number>();

  constructor(private readonly capacity: Capacity) {}

  /** Names the limit that `count` more items of this user would exceed; null if there is room. */
  exceeded(user: string, count = 1): keyof Capacity | null {
    if (user !== "" && this.countOf(user) + count > this.capacity.ofUser) return "ofUser";
    return this.size + count > this.capacity.all ? "all" : null;
  }

  countOf(user: string): number {
    return this.users.get(user) ?? 0;
  }

  add(user: string, count = 1): void {
    this.size += count;
    this.users.set(user, this.countOf(user) + count);
  }

  remove(user: string, count = 1): void {
    const left = this.countOf(user) - count;
    invariant(left >= 0, () => "a table has removed an item that it had not counted");
    this.size -= count;
    if (left > 0) this.users.set(user, left);
    else this.users.delete(user);
  }
}
