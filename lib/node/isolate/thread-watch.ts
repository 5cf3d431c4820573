import type { Clock } from "../../base/ports.js";

/** A stopping node gives up on its thread after this much silence. */
export const MAX_SILENCE_MS = 10_000;
/** Silence is counted in checks, not in time: after a block of this thread, the answer may be waiting unread. */
const CHECKS = 10;

/** Finds out from the application's thread whether the node's thread still handles its messages. */
export class ThreadWatch {
  /** True from `suspect` until the thread has caught up. More calls would only pile up meanwhile. */
  isSilent = false;
  private unanswered = 0;
  private cancelCheck: () => void = () => undefined;

  constructor(
    private readonly clock: Clock,
    private readonly postProbe: () => void,
  ) {}

  /** Called when a call is given up without an answer. */
  suspect(): void {
    this.isSilent = true;
    this.probe();
  }

  handleAnswer(): void {
    if (--this.unanswered === 0) this.isSilent = false;
  }

  /** Keeps probing until `close`. Calls `onSilence` if a probe stays unanswered for `MAX_SILENCE_MS`. */
  follow(onSilence: () => void): void {
    let silentChecks = 0;
    const check = (): void => {
      if (this.unanswered === 0) {
        silentChecks = 0;
        this.probe();
      }
      if (silentChecks++ === CHECKS) return onSilence();
      this.cancelCheck = this.clock.schedule(MAX_SILENCE_MS / CHECKS, check);
    };
    check();
  }

  close(): void {
    this.cancelCheck();
  }

  private probe(): void {
    this.unanswered += 1;
    this.postProbe();
  }
}
