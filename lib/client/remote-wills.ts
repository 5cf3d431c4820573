import { filter, firstValueFrom, type Observable, of } from "rxjs";
import { EncodingError, OverloadedError } from "../base/errors.js";
import { judge } from "../base/judgement.js";
import { type Limits, limitsOf } from "../base/limits.js";
import type { CallSignal } from "../base/ports.js";
import { type Attempt, WILL_MS, type WillStanding } from "../coordination/coordinator.js";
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
  const { clock, locker, stopped } = parts;
  own.mayHaveWills = true;
  if (own.isRenewed) return;
  own.isRenewed = true;
  while (own.mayHaveWills && !stopped.aborted) {
    await locker.beat.next(WILL_MS.renewal, WILL_MS.renewal, clock, stopped);
    // A browser slows the timers of a hidden page down to one a minute, so its wills would fire again and again.
    if (!locker.hasClaims) await whenShown(parts);
    own.mayHaveWills = false;
    try {
      const [, lapsedAt] = await renewOnce(own, limitsOf("keepAlive", { signal: stopped }, Infinity, clock), parts);
      await parts.onRenewed(lapsedAt);
    } catch (error) {
      if (judge(error) !== "giveUp" || error instanceof OverloadedError) own.mayHaveWills = true;
      // A member of an earlier release doesn't know the call, and has no wills.
      else if (!(error instanceof EncodingError)) parts.onError(error);
    }
  }
  own.isRenewed = false;
}

/** True if the session still has wills. Asks the cluster, unless it is known to have none. */
export async function keepsWills(own: WillSession, limits: Limits, parts: WillsParts): Promise<boolean> {
  try {
    return own.isRenewed === true && (await renewOnce(own, limits, parts))[0];
  } catch (error) {
    if (error instanceof EncodingError) return false; // a member of an earlier release
    throw error;
  }
}

async function renewOnce(own: WillSession, limits: Limits, parts: WillsParts): Promise<WillStanding> {
  const { session, secret } = own;
  let sent = own.usedAt;
  const attemptOnce = (attempt: Attempt): Promise<WillStanding> => {
    sent = momentOf(parts.clock);
    return parts.links.call("stay", { session, secret }, attempt);
  };
  const standing = await persist(attemptOnce, limits, parts, { attemptMs: attemptMsOf(WILL_MS.silence) });
  if (standing[0]) [own.mayHaveWills, own.usedAt] = [true, sent];
  return standing;
}

export function whenShown({ isShown = of(true) }: Pick<WillsParts, "isShown">): Promise<unknown> {
  return firstValueFrom(isShown.pipe(filter(Boolean)));
}
