import type { ClaimId } from "./claim.js";
import { type Capacity, UserCounts } from "./user-counts.js";

/** A name and a user have at most 256 characters, so a row takes less than 2 kB, and a full list less than 8 MB. */
const MAX_RELEASED: Capacity = { all: 4_096, ofUser: 256 };

type Owned = ClaimId & { readonly user: string };

/** The claim's id, a space and the name of its lock; and its user. */
export type ReleasedRow = readonly [claim: string, user: string];

/**
 * The claims that were released last. A request for a claim may reach the log after the release, because a member or
 * a proxy has stalled. Nobody would renew or release that claim, so it would block its lock for a whole TTL.
 */
export class ReleasedClaims {
  /** The user of each claim, oldest first. */
  private readonly users: Map<string, string>;
  private readonly tally = new UserCounts(MAX_RELEASED);

  constructor(rows: readonly ReleasedRow[] = []) {
    this.users = new Map(rows);
    for (const user of this.users.values()) this.tally.add(user);
  }

  has(claim: Owned): boolean {
    return this.users.get(keyOf(claim)) === claim.user;
  }

  /** A user whose share is full loses its own oldest row. */
  add(claim: Owned): void {
    const key = keyOf(claim);
    if (this.users.has(key)) return;
    const limit = this.tally.exceeded(claim.user);
    if (limit !== null) this.dropOldest(limit === "ofUser" ? claim.user : null);
    this.users.set(key, claim.user);
    this.tally.add(claim.user);
  }

  rows(): ReleasedRow[] {
    return [...this.users];
  }

  private dropOldest(ofUser: string | null): void {
    for (const [key, user] of this.users) {
      if (ofUser !== null && user !== ofUser) continue;
      this.users.delete(key);
      return this.tally.remove(user);
    }
  }
}

function keyOf({ id, name }: ClaimId): string {
  return `${id} ${name}`;
}
