import type { Clock } from "../base/ports.js";
import type { Backend } from "./engine/backend.js";

const ANNOUNCE_MS = 500;
const TRUST_MS = 10_000;

/** The signs that the other members are too slow too. A client gives up at a refusal, so it is refused only after one. */
export class PeerOverload {
  private sign = { limitMs: 0, until: -Infinity };
  private announcedAt = -Infinity;

  constructor(
    private readonly clock: Clock,
    private readonly backend: Pick<Backend, "announceOverload" | "onPeerOverload">,
  ) {
    backend.onPeerOverload = (limitMs) => this.note(limitMs);
  }

  /** The time limit that another member has lately failed to meet; 0 if there is none. */
  limitMsAt(now: number): number {
    return now < this.sign.until ? this.sign.limitMs : 0;
  }

  note(limitMs: number): void {
    const now = this.clock.now();
    if (limitMs >= this.limitMsAt(now)) this.sign = { limitMs, until: now + TRUST_MS };
  }

  /** Gives the other members such a sign. */
  announce(limitMs: number): void {
    const now = this.clock.now();
    if (now < this.announcedAt + ANNOUNCE_MS) return;
    this.announcedAt = now;
    this.clock.yield(() => this.backend.announceOverload(Math.ceil(limitMs))); // this may be amid a turn
  }
}
