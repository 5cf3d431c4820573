import { type Limits, limitsOf } from "../../base/limits.js";
import { pause } from "../../base/waits.js";
import type { LogIndex } from "../../core/entry.js";
import type { RemoteActions } from "./remote-actions.js";
import { type RemoteWills, whenShown, type WillsParts } from "./remote-wills.js";

type PresenceParts = Pick<WillsParts, "clock" | "stopped" | "isShown" | "onLoss" | "links">;

/** An action that the reducer refuses takes an entry each time, so the pauses grow. */
const PAUSE_MS = { first: 1_000, max: 30_000 };

/** Keeps the action `presence` in force for the current user, until the store stops. */
export class Presence {
  /** The latest action, and the wills of its session. Null before the first. */
  private announced: { readonly index: LogIndex; readonly wills: RemoteWills } | null = null;
  private isRestoring = false;

  constructor(
    private readonly action: unknown,
    private readonly actions: RemoteActions,
    private readonly parts: PresenceParts,
  ) {
    parts.links.logins.changes.subscribe(() => void this.restore());
  }

  /** Dispatches the action, and resolves with its index. */
  async announce(limits: Limits): Promise<LogIndex> {
    const { dispatched, wills } = await this.actions.dispatch(this.action, {}, limits);
    this.announced = { index: dispatched.index, wills };
    void this.restore(); // its answer may have come late
    return dispatched.index;
  }

  /** Dispatches the action again if its wills have fired, or another user has logged in. Never rejects. */
  async restore(): Promise<void> {
    const { clock, stopped, onLoss } = this.parts;
    if (this.isRestoring) return;
    this.isRestoring = true;
    for (let failures = 0; this.isLost();) {
      try {
        await whenShown(this.parts);
        // After a timeout, the action might take effect twice. So only `stop()` limits this call.
        await this.announce(limitsOf("dispatch", { signal: stopped }, Infinity, clock));
      } catch (error) {
        if (failures === 0 && !stopped.aborted) onLoss(error);
        await pause(Math.min(PAUSE_MS.max, PAUSE_MS.first * 2 ** failures++), clock, stopped);
      }
    }
    this.isRestoring = false;
  }

  private isLost(): boolean {
    return !this.parts.stopped.aborted && this.announced?.wills.haveFiredAfter(this.announced.index) === true;
  }
}
