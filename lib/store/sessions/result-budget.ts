import { type Capacity, UserCounts } from "../coordination/user-counts.js";
import { invariant } from "../../core/invariant.js";
import type { CachedResult } from "./session-table.js";

/**
 * A result of this length is always kept, so that nobody can take the usual ones from others.
 *
 * The results of a member's own calls are always kept too, while there are at most 100,000 keys, and 5,000 of that
 * user. Even at a limit, the cluster keeps 70 characters of a refusal.
 */
const SMALL_BYTES = 256;

/**
 * Bounds the bytes of the results of remote sessions. A result that finds no room is not kept: a repetition of its command then
 * learns only that the command has taken effect. No kept result ever gives way.
 *
 * What is kept must not depend on how a node has batched the entries. But a table frees results while it judges a batch,
 * and learns the lengths of the new ones only afterwards. So a freed result keeps its room until all earlier commands
 * have their results.
 */
export class ResultBudget {
  private readonly bytes: UserCounts;
  /** The records of this batch that lack their bytes, in the order of the log. `freed` came before them. */
  private readonly awaited = new Map<CachedResult, { user: string; isBounded: boolean; freed: number }>();
  /** The records that this batch has freed, in the order of the log. The first `settled` have given their room back. */
  private freed: (readonly [CachedResult, user: string])[] = [];
  private settled = 0;

  constructor(capacity: Capacity) {
    this.bytes = new UserCounts(capacity);
  }

  get isSettled(): boolean {
    return this.awaited.size === 0 && this.freed.length === 0;
  }

  /** Counts a record that has its bytes. */
  count({ bytes }: CachedResult, user: string): void {
    if (bytes !== null) this.bytes.add(user, bytes.length);
  }

  /** @param isBounded false for an entry below format 3, whose result counts, but is always kept. */
  expect(record: CachedResult, user: string, isBounded: boolean): void {
    this.awaited.set(record, { user, isBounded, freed: this.freed.length });
  }

  awaits(record: CachedResult): boolean {
    return this.awaited.size > 0 && this.awaited.has(record);
  }

  /** Gives an expected record its `fittingResult`. */
  fill(record: CachedResult, bytes: Uint8Array | null, briefly: () => Uint8Array | null): void {
    const expected = this.awaited.get(record);
    invariant(expected !== undefined, () => `the result of entry ${record.index} was not expected`);
    const { user, isBounded, freed } = expected;
    this.awaited.delete(record);
    this.settleUpTo(freed);
    record.bytes = fittingResult(bytes, briefly, (length) => !isBounded || this.bytes.exceeded(user, length) === null);
    this.count(record, user);
  }

  free(record: CachedResult, user: string): void {
    this.freed.push([record, user]);
  }

  /** Call it once all commands of a batch have their results. */
  settle(): void {
    invariant(this.awaited.size === 0, () => "a command of the batch has got no result");
    if (this.freed.length === 0) return;
    this.settleUpTo(this.freed.length);
    [this.freed, this.settled] = [[], 0];
  }

  private settleUpTo(count: number): void {
    invariant(count >= this.settled, () => "the results of a batch have come out of order");
    for (const [{ bytes }, user] of this.freed.slice(this.settled, count))
      if (bytes !== null) this.bytes.remove(user, bytes.length);
    this.settled = count;
  }
}

/** Returns the bytes of a result, or those of `briefly` if they find no room. Returns null if these find none either. */
export function fittingResult(
  bytes: Uint8Array | null,
  briefly: () => Uint8Array | null,
  hasRoom: (length: number) => boolean,
): Uint8Array | null {
  const fits = (each: Uint8Array | null): boolean =>
    each === null || each.length <= SMALL_BYTES || hasRoom(each.length);
  if (fits(bytes)) return bytes;
  const brief = briefly();
  return fits(brief) ? brief : null;
}
