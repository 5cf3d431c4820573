import { Interruption, listen } from "../../base/call.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import { pause } from "../../base/waits.js";
import type { LogIndex } from "../../core/entry.js";
import type { RemoteActions } from "./remote-actions.js";
import { type RemoteWills, whenShown, type WillsParts } from "./remote-wills.js";
import { FIRST_PRESENCE_PAUSE_MS, MAX_PRESENCE_PAUSE_MS } from "./tuning.js";

type PresenceParts = Pick<WillsParts, "clock" | "stopped" | "isShown" | "onLoss" | "links">;

/** Keeps the action `presence` in force for the current user, until the store stops. */
export class Presence {
  /** The latest action, and the wills of its session. Null before the first. */
  #announced: { readonly index: LogIndex; readonly wills: RemoteWills } | null = null;
  #restoring: Promise<void> | null = null;

  constructor(
    private readonly action: unknown,
    private readonly actions: RemoteActions,
    private readonly parts: PresenceParts,
  ) {
    const { logins } = parts.links;
    logins.changes.subscribe(() => {
      const login = logins.current;
      void Promise.resolve(this.#restoring).then(() => login === logins.current && this.restore());
    });
  }

  /** Dispatches the action, and resolves with its index. */
  async announce(limits: Limits): Promise<LogIndex> {
    const { identify } = this.parts.links;
    const { dispatched, wills } = await this.actions.dispatch(this.action, {}, { ...limits, identify });
    this.#announced = { index: dispatched.index, wills };
    this.restore(); // its answer may have come late
    return dispatched.index;
  }

  /** Dispatches the action again if its wills have fired, or another user has logged in. */
  restore(): void {
    // The action needs the credentials of the current user.
    if (this.#isLost())
      this.#restoring ??= this.parts.links.logins.context
        .runInAsyncScope(() => this.#announceForLogin())
        .finally(() => (this.#restoring = null));
  }

  /** Ends with the current login. Never rejects. */
  async #announceForLogin(): Promise<void> {
    const { clock, stopped, onLoss, links } = this.parts;
    const signal = new Interruption();
    const end = (): void => signal.abort(null);
    const watch = links.logins.changes.subscribe(end);
    watch.add(listen(stopped, end));
    for (let failures = 0; !signal.aborted && this.#isLost();) {
      try {
        await whenShown(this.parts);
        // After a timeout, the action might take effect twice. So it has no time limit.
        await this.announce(limitsOf("dispatch", { signal }, Infinity, clock));
      } catch (error) {
        if (failures === 0 && !signal.aborted) onLoss(error);
        await pause(Math.min(MAX_PRESENCE_PAUSE_MS, FIRST_PRESENCE_PAUSE_MS * 2 ** failures++), clock, signal);
      }
    }
    watch.unsubscribe();
  }

  #isLost(): boolean {
    return !this.parts.stopped.aborted && this.#announced?.wills.haveFiredAfter(this.#announced.index) === true;
  }
}
