import { LockLostError } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import type { Clock } from "../../base/ports.js";
import type { Progress } from "../coordination/pipes/commands.js";

/** After a crash, the next holder repeats what was delivered in this time. */
const SAVE_MS = 250;

/** Logs the progress of one holder, an entry at a time. Delivery never waits for that. */
export class CursorSaver {
  private unsaved: Progress | null = null;
  private saving: Promise<void> = Promise.resolve();
  /** Not null from the first progress after a save until the next save has ended. */
  private cancelTimer: (() => void) | null = null;
  /** True from the beginning of an attempt until one succeeds. */
  private isTrying = false;
  private hasReported = false;

  constructor(
    private readonly save: (progress: Progress) => Promise<void>,
    private readonly clock: Clock,
    private readonly lock: { readonly held: boolean },
    private readonly report: (error: unknown) => void,
  ) {}

  note(progress: Progress): void {
    this.unsaved = progress;
    this.cancelTimer ??= this.clock.schedule(SAVE_MS, () => void this.flush());
  }

  /** Saves now, unless an attempt is under way or has just failed. */
  hurry(): void {
    if (!this.isTrying) void this.flush();
  }

  /** Makes one attempt now, and further ones in the background while the lock is held. Never rejects. */
  flush(): Promise<void> {
    return (this.saving = this.saving.then(() => this.attempt()));
  }

  private async attempt(): Promise<void> {
    const progress = this.unsaved;
    if (progress === null) return;
    this.cancelTimer?.();
    this.isTrying = true;
    try {
      await this.save(progress);
      if (this.unsaved === progress) this.unsaved = null;
      this.isTrying = this.hasReported = false;
    } catch (error) {
      // The lock's renewals meet a cluster that doesn't answer too, and `LockLost` then says why.
      const isNews = judge(error) !== "again" && !(error instanceof LockLostError) && !this.hasReported;
      if (isNews) this.report(error);
      this.hasReported ||= isNews;
    }
    this.cancelTimer = null;
    if (this.unsaved !== null && this.lock.held) this.note(this.unsaved);
  }
}
