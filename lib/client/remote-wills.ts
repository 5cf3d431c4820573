import { filter, firstValueFrom, type Observable, of } from "rxjs";
import { EncodingError, OverloadedError } from "../base/errors.js";
import { judge } from "../base/judgement.js";
import { limitsOf } from "../base/limits.js";
import type { CallSignal } from "../base/ports.js";
import { WILL_MS } from "../coordination/coordinator.js";
import { attemptMsOf, type Moment, momentOf } from "../coordination/lock.js";
import type { Locker } from "../coordination/locker.js";
import { persist } from "../coordination/retrying.js";
import type { Surroundings } from "../coordination/surroundings.js";
import type { Links } from "./links.js";

/** A session that may have wills. */
export interface WillSession {
  readonly session: number;
  readonly secret: string;
  /** When the last request that the cluster has confirmed was sent. */
  usedAt: Moment;
  /** Set it when an action may have made a will. The next renewal finds out. */
  mayHaveWills?: boolean;
  isRenewed?: boolean;
}

export interface WillsParts extends Surroundings {
  readonly links: Links;
  readonly locker: Locker;
  readonly stopped: CallSignal;
  readonly isShown?: Observable<boolean>;
  /** Gets the index of the last entry that has fired the wills, after each renewal. */
  readonly onRenewed: (lapsedAt: number) => Promise<void>;
  readonly onError: (error: unknown) => void;
}

/** Renews the wills of a session until it has none, at the beat of the store's locks. */
export async function renewWills(own: WillSession, parts: WillsParts): Promise<void> {
  const { clock, links, locker, stopped } = parts;
  const { session, secret } = own;
  own.mayHaveWills = true;
  if (own.isRenewed) return;
  own.isRenewed = true;
  while (own.mayHaveWills && !stopped.aborted) {
    await locker.beat.next(WILL_MS.renewal, WILL_MS.renewal, clock, stopped);
    // A browser slows the timers of a hidden page down to one a minute, so its wills would fire again and again.
    if (!locker.hasClaims) await whenShown(parts);
    own.mayHaveWills = false;
    try {
      const sent = momentOf(clock);
      const limits = limitsOf("keepAlive", { signal: stopped }, Infinity, clock);
      const patience = { attemptMs: attemptMsOf(WILL_MS.silence) };
      const [hasWills, lapsedAt] = await persist(
        (attempt) => links.call("stay", { session, secret }, attempt),
        limits,
        parts,
        patience,
      );
      if (hasWills) [own.mayHaveWills, own.usedAt] = [true, sent];
      await parts.onRenewed(lapsedAt);
    } catch (error) {
      if (judge(error) !== "giveUp" || error instanceof OverloadedError) own.mayHaveWills = true;
      // A member of an earlier release doesn't know the call, and has no wills.
      else if (!(error instanceof EncodingError)) parts.onError(error);
    }
  }
  own.isRenewed = false;
}

export function whenShown({ isShown = of(true) }: Pick<WillsParts, "isShown">): Promise<unknown> {
  return firstValueFrom(isShown.pipe(filter(Boolean)));
}
