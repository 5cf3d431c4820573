/** One user gets this part of a member's memory for requests, and of that for unread responses. */
export const USER_SHARE = 1 / 8;

/** What clients have not read yet. It decides who is disconnected when that needs too much memory. */
export class Backlog<T> {
  /** The oldest first. */
  private readonly items = new Map<T, { readonly user: string; readonly bytes: number }>();
  private readonly users = new Map<string, number>();
  /** The users who have more than their share. The user "" has none. */
  private readonly greedy = new Set<string>();

  constructor(private readonly maxBytes: number) {}

  bytesOf(item: T): number {
    return this.items.get(item)?.bytes ?? 0;
  }

  /** The item becomes the newest. */
  set(item: T, user: string, bytes: number): void {
    this.delete(item);
    this.items.set(item, { user, bytes });
    this.count(user, bytes);
  }

  delete(item: T): void {
    const found = this.items.get(item);
    this.items.delete(item);
    if (found !== undefined) this.count(found.user, -found.bytes);
  }

  /** The oldest item of the users who exceed their share, so that they push out nobody else; without them, of all. */
  firstToGo(): T | undefined {
    for (const [item, { user }] of this.items) if (this.greedy.size === 0 || this.greedy.has(user)) return item;
    return undefined;
  }

  private count(user: string, change: number): void {
    const bytes = (this.users.get(user) ?? 0) + change;
    if (bytes > 0) this.users.set(user, bytes);
    else this.users.delete(user);
    if (user !== "" && bytes > USER_SHARE * this.maxBytes) this.greedy.add(user);
    else this.greedy.delete(user);
  }
}
