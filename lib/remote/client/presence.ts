import { textOf } from "../../base/errors.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import { backoffMs, pause } from "../../base/waits.js";
import type { LogIndex } from "../../core/entry.js";
import type { RemoteActions } from "./remote-actions.js";
import { type RemoteWills, whenShown, type WillsParts } from "./remote-wills.js";
import { FIRST_PRESENCE_PAUSE_MS, MAX_PRESENCE_PAUSE_MS } from "./tuning.js";

type PresenceParts = Pick<WillsParts, "clock" | "stopped" | "isShown" | "onLoss" | "links">;

/** Keeps the action `presence` in force, until the store stops. */
export class Presence {
  /** The latest action, and the wills of its session. Null before the first. */
  #announced: { readonly index: LogIndex; readonly wills: RemoteWills } | null = null;
  #isRestoring = false;

  constructor(
    private readonly action: unknown,
    private readonly actions: RemoteActions,
    private readonly parts: PresenceParts,
  ) {}

  /** Dispatches the action, and resolves with its index. */
  async announce(limits: Limits): Promise<LogIndex> {
    const { identify } = this.parts.links;
    const { dispatched, wills } = await this.actions.dispatch(this.action, {}, { ...limits, identify });
    this.#announced = { index: dispatched.index, wills };
    this.restore(); // its answer may have come late
    return dispatched.index;
  }

  /** Dispatches the action again if its wills have fired. */
  restore(): void {
    if (this.#isRestoring || !this.#isLost()) return;
    this.#isRestoring = true;
    void this.parts.links.user.context.runInAsyncScope(() => this.#announceAgain());
  }

  /** Never rejects. */
  async #announceAgain(): Promise<void> {
    const { clock, stopped: signal, onLoss } = this.parts;
    for (let failures = 0; this.#isLost();) {
      try {
        await whenShown(this.parts);
        // After a timeout, the action might take effect twice. So it has no time limit.
        await this.announce(limitsOf("dispatch", { signal }, Infinity, clock));
      } catch (error) {
        if (failures === 0 && !signal.aborted) onLoss("refused", textOf(error));
        await pause(backoffMs(FIRST_PRESENCE_PAUSE_MS, MAX_PRESENCE_PAUSE_MS, failures++), clock, signal);
      }
    }
    this.#isRestoring = false;
  }

  #isLost(): boolean {
    return !this.parts.stopped.aborted && this.#announced?.wills.haveFiredAfter(this.#announced.index) === true;
  }
}
