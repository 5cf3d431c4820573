import { KeyIds } from "./key-ids.js";
import { addUsage, type Key, type KeyedAction, noUsage, type Usage } from "./key-record.js";
import { KeySegment } from "./key-segment.js";

/** Records of keys that were made in one minute. */
export interface KeyPage {
  readonly minute: number;
  readonly records: Uint8Array;
}

/**
 * Millions of keys, as bytes outside the heap. Each minute has segments of its own, with their own indexes and counts.
 * So a search asks about 60 segments, but neither the garbage collector nor the expiry has any work for a single key.
 *
 * Every question names the oldest minute that counts, as `since`.
 */
export class PackedKeys {
  private readonly ids = new KeyIds();
  /** Oldest first. */
  private readonly segments: KeySegment[] = [];

  find(user: string, name: string, since: number): KeyedAction | undefined {
    const id = this.ids.of(user, name);
    for (const segment of this.segments) {
      const action = segment.minute >= since ? segment.find(id) : undefined;
      if (action === undefined) continue;
      action.result.bytes &&= action.result.bytes.slice(); // a session may keep them, and must not keep their page
      return action;
    }
    return undefined;
  }

  /** What this key would count against the limit. */
  bytesOf(user: string, name: string): number {
    return this.ids.of(user, name).keyBytes;
  }

  usage(since: number): Usage {
    const sum = noUsage();
    for (const { minute, usage } of this.segments) if (minute >= since) addUsage(sum, usage);
    return sum;
  }

  /** The usage of all keys that have the same user as this one. */
  usageOfUser(user: string, name: string, since: number): Usage {
    const id = this.ids.of(user, name);
    const sum = noUsage();
    for (const segment of this.segments) {
      const usage = segment.minute >= since ? segment.usageOfUser(id) : undefined;
      if (usage !== undefined) addUsage(sum, usage);
    }
    return sum;
  }

  /** Keys must come in the order of their minutes. */
  add(key: Key): void {
    this.segmentFor(key.minute).add(this.ids.of(key.user, key.name), key);
  }

  dropBefore(minute: number): void {
    while ((this.segments[0]?.minute ?? minute) < minute) this.segments.shift();
  }

  /** Oldest first. Later changes don't reach these pages. */
  view(): KeyPage[] {
    return this.segments.flatMap((segment) => segment.view().map((records) => ({ minute: segment.minute, records })));
  }

  /** Takes the next page of a `view`. */
  load({ minute, records }: KeyPage): void {
    this.segmentFor(minute).load(records, this.ids);
  }

  private segmentFor(minute: number): KeySegment {
    const newest = this.segments.at(-1);
    if (newest?.minute === minute && !newest.isFull) return newest;
    newest?.trim();
    const segment = new KeySegment(minute);
    this.segments.push(segment);
    return segment;
  }
}
