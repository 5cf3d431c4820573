import { filter, firstValueFrom, type Observable, of } from "rxjs";
import { Interruption, listen } from "../../base/call.js";
import { textOf } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import type { Limits } from "../../base/limits.js";
import type { CallSignal } from "../../base/ports.js";
import { WILL_MS, type WillStanding } from "../../store/coordination/coordinator.js";
import { type Confirmation, hedged } from "../../store/coordination/hedging.js";
import type { Renewable } from "../../store/coordination/renewer.js";
import { attemptMsOf, type Moment, momentOf, msSince } from "../../store/coordination/lock.js";
import type { Locker } from "../../store/coordination/locker.js";
import type { ClockAndRandom } from "../../store/coordination/clock-and-random.js";
import type { LogIndex } from "../../core/entry.js";
import type { EventBodies } from "../../core/events.js";
import type { Identify, LinkAttempt, Links } from "./links.js";

/** A session in the cluster. It belongs to one user. */
export interface SessionHandle {
  readonly session: number;
  readonly secret: string;
  readonly user: string | undefined;
  /** When the last request that the cluster has confirmed was sent. */
  usedAt: Moment;
}

export type LossCause = EventBodies["PresenceLost"]["cause"];

export interface WillsParts extends ClockAndRandom {
  readonly links: Links;
  readonly locker: Locker;
  readonly stopped: CallSignal;
  readonly isShown?: Observable<boolean>;
  readonly isLive: () => boolean;
  /** Called when `haveFiredAfter` may have changed. */
  readonly onAnswer: () => void;
  /** Reports `PresenceLost`. */
  readonly onLoss: (cause: LossCause, error: string | null) => void;
}

/** The wills of one session. The store's `Renewer` renews them until there are none. */
export class RemoteWills {
  /** True if they are a visitor's. Those are not renewed, and fire once the actions of their session have ended. */
  areAbandoned = false;
  /** See `WillStanding`. */
  #lapsedAt: LogIndex = 0;
  /** Ends the renewals; null while there are none. */
  #renewals: Interruption | null = null;
  /** True if an action may have made a will since the latest renewal began. */
  #mayBeNew = false;
  /** True from the cluster's word that there are wills until their end or their loss. */
  #areConfirmed = false;
  /** True if the store was stale at a failure since the latest answer. */
  #wasStale = false;

  constructor(
    private readonly handle: SessionHandle,
    private readonly parts: WillsParts,
  ) {}

  get mayExist(): boolean {
    return this.#renewals !== null;
  }

  haveFiredAfter(index: LogIndex): boolean {
    return this.#lapsedAt > index;
  }

  /** Call it when an action has made a will, or may have. The next renewal finds out, in the current async context. */
  keep(certainty: "made" | "mayBeMade"): void {
    const { locker, stopped, clock } = this.parts;
    this.#mayBeNew = true;
    this.#areConfirmed ||= certainty === "made";
    if (this.mayExist || this.areAbandoned || stopped.aborted) return;
    this.#renewals = new Interruption();
    const stopListening = listen(stopped, () => this.#end());
    void locker.renewer.keep(this.#renewable(this.#renewals), momentOf(clock)).finally(stopListening);
  }

  abandon(): void {
    this.areAbandoned = true;
    this.#end();
  }

  /** True if the session still has wills. Asks the cluster, unless it is known to have none. */
  async confirm(limits: Limits, identify: Identify, onRetry: () => void): Promise<boolean> {
    const retryPolicy = { attemptMs: attemptMsOf(WILL_MS.silence), onDoubt: onRetry };
    return (
      this.mayExist &&
      this.#note(await hedged((attempt) => this.#stay({ identify, ...attempt }), limits, this.parts, retryPolicy))
    );
  }

  #renewable(signal: CallSignal): Renewable<WillStanding> {
    return {
      ttlMs: WILL_MS.silence,
      periodMs: WILL_MS.renewal,
      signal,
      whenReady: () => {
        this.#mayBeNew = false;
        // A browser slows the timers of a hidden page down to one a minute, so its wills would fire again and again.
        return this.parts.locker.hasClaims ? undefined : whenShown(this.parts);
      },
      request: (attempt) => this.#stay(attempt),
      onAnswer: (confirmation) => {
        if (!this.#note(confirmation) && !this.#mayBeNew) this.#end();
      },
      onFailure: (error) => this.#noteFailure(error),
    };
  }

  async #stay(attempt: LinkAttempt): Promise<WillStanding> {
    const { session, secret, user } = this.handle;
    if (user !== this.parts.links.user.name) return [false, 0];
    return (await this.parts.links.call("stay", { session, secret, user }, attempt)).value;
  }

  #note({ answer: [hasWills, lapsedAt], sent }: Confirmation<WillStanding>): boolean {
    if (hasWills) this.handle.usedAt = sent;
    if (this.#areConfirmed && lapsedAt > this.#lapsedAt) this.parts.onLoss("silent", null);
    this.#areConfirmed = hasWills || (this.#areConfirmed && this.#mayBeNew);
    this.#wasStale = false;
    this.#lapsedAt = Math.max(this.#lapsedAt, lapsedAt);
    this.parts.onAnswer();
    return hasWills;
  }

  #noteFailure(error: unknown): "soon" | "nextPeriod" {
    const { clock, isLive, onLoss } = this.parts;
    this.#wasStale ||= !isLive();
    if (msSince(this.handle.usedAt, clock) < WILL_MS.silence) return "soon";
    const isRefusal = judge(error) !== "again";
    // `connection` reports an outage. The wills may outlast it, because time without a leader doesn't count.
    if (this.#areConfirmed && (isRefusal || !this.#wasStale)) {
      this.#areConfirmed = false;
      onLoss("silent", textOf(error));
    }
    return isRefusal ? "nextPeriod" : "soon";
  }

  #end(): void {
    this.#renewals?.abort(null);
    this.#renewals = null;
  }
}

export function whenShown({ isShown = of(true) }: Pick<WillsParts, "isShown">): Promise<unknown> {
  return firstValueFrom(isShown.pipe(filter(Boolean)));
}
