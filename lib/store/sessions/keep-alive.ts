import { type Limits, limitsOf } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";

interface KeepAliveParts {
  readonly clock: Clock;
  readonly sessionTimeoutMs: number;
  /** Proposes a keep-alive. */
  readonly send: (limits: Limits) => Promise<void>;
}

/** The pause after a failed keep-alive. */
const RETRY_MS = 1_000;

/** Sends a keep-alive when the session has been idle for a third of `sessionTimeoutMs`. */
export class KeepAlive {
  private activeAt: number;
  private cancelTimer: () => void = () => undefined;
  private readonly stopped = new AbortController();

  constructor(private readonly parts: KeepAliveParts) {
    this.activeAt = parts.clock.now();
    this.arm(this.third);
  }

  /**
   * Records that a command was applied. `at` is the monotonic time at which the command was created, not applied,
   * because the cluster may count idle time from that moment on.
   */
  noteActive(at: number): void {
    if (at > this.activeAt) this.activeAt = at;
  }

  stop(): void {
    this.cancelTimer();
    this.stopped.abort();
  }

  private get third(): number {
    return Math.max(1, Math.floor(this.parts.sessionTimeoutMs / 3));
  }

  private arm(delayMs: number): void {
    if (this.stopped.signal.aborted) return;
    this.cancelTimer = this.parts.clock.schedule(delayMs, () => {
      const remainingMs = this.third - (this.parts.clock.now() - this.activeAt);
      // The timer may fire slightly early because of rounding. So send at once if less than 1 ms remains.
      if (remainingMs >= 1) this.arm(remainingMs);
      else this.send();
    });
  }

  private send(): void {
    const { clock, send } = this.parts;
    const startedAt = clock.now();
    send(limitsOf("keepAlive", { signal: this.stopped.signal }, this.third, clock)).then(
      () => {
        this.noteActive(startedAt);
        this.arm(this.third - (clock.now() - startedAt));
      },
      // The error is ignored. If the problem persists, the next command reports it.
      () => this.arm(Math.min(this.third, RETRY_MS)),
    );
  }
}
