import { invariant } from "../../../core/invariant.js";
import { addUsage, type Key, noUsage, type Usage } from "./key-record.js";

/** The keys that the running batch has made. They can't be packed until they have their results. */
export class NewKeys {
  /** Oldest first. */
  private readonly keys = new Map<string, { readonly key: Key; readonly keyBytes: number }>();
  /** By user, and for all under null. */
  private readonly usages = new Map<string | null, Usage>();

  find(user: string, name: string): Key | undefined {
    return this.keys.size === 0 ? undefined : this.keys.get(idOf(user, name))?.key;
  }

  /** Adds the usage of these keys to `sum`: that of one user, or of all. */
  addTo(sum: Usage, user: string | null = null): Usage {
    const usage = this.usages.get(user);
    return usage === undefined ? sum : addUsage(sum, usage);
  }

  add(key: Key, keyBytes: number): void {
    const id = idOf(key.user, key.name);
    invariant(!this.keys.has(id), () => `entry ${key.result.index} has made a key that exists`);
    this.keys.set(id, { key, keyBytes });
    this.count(key.user, { keys: 1, keyBytes, resultBytes: 0 });
  }

  /** In a replay, one batch may span more than the life of a key. */
  dropBefore(minute: number): void {
    for (const [id, { key, keyBytes }] of this.keys) {
      if (key.minute >= minute) return;
      this.keys.delete(id);
      this.count(key.user, { keys: -1, keyBytes: -keyBytes, resultBytes: 0 });
    }
  }

  clear(): void {
    if (this.usages.size === 0) return;
    this.keys.clear();
    this.usages.clear();
  }

  private count(user: string, change: Usage): void {
    for (const whose of [user, null]) this.usages.set(whose, addUsage(this.usages.get(whose) ?? noUsage(), change));
  }
}

function idOf(user: string, name: string): string {
  return `${user.length}:${user}${name}`;
}
