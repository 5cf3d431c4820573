import type { Clock } from "../../base/ports.js";
import { Queue } from "../../core/queue.js";
import type { ApplicationState } from "../engine/engine.js";

/** The application is checked this many times during `hungMs`. */
const HUNG_CHECKS = 15;

export interface ApplicationWatchParts {
  readonly clock: Clock;
  readonly hungMs: number;
  readonly postPing: () => void;
  /** True if the application's backlog is at its bound. */
  readonly isBehind: () => boolean;
  /** Called after each check, and when a hung application answers again. */
  readonly report: (state: ApplicationState) => void;
}

/**
 * Watches the application from the node's thread. That thread sends heartbeats whatever the application does. Without
 * the watch, the cluster could be stuck with a leader that can't run jobs or accept writes.
 */
export class ApplicationWatch {
  /** The callbacks of the unanswered pings, oldest first. Each `pong` calls the oldest. */
  readonly #pings = new Queue<() => void>();
  #silentChecks = 0;
  #wasBehind = false;
  #cancelCheck: () => void;

  constructor(private readonly parts: ApplicationWatchParts) {
    this.#cancelCheck = this.#planCheck();
  }

  /** Resolves when the application has seen the current turn, or after `timeoutMs`. */
  whenInformed(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      void Promise.resolve().then(() => this.#ping(resolve)); // let the turn post its events first
      this.parts.clock.schedule(timeoutMs, resolve);
    });
  }

  handlePong(): void {
    this.#pings.shift()?.();
  }

  close(): void {
    this.#cancelCheck();
  }

  #planCheck(): () => void {
    return this.parts.clock.schedule(this.parts.hungMs / HUNG_CHECKS, () => {
      this.#cancelCheck = this.#planCheck();
      this.#check();
    });
  }

  /** The application must be behind at two checks in a row, because one large command may fill the backlog. */
  #check(): void {
    const { report } = this.parts;
    const isBehind = this.parts.isBehind();
    if (this.#silentChecks >= HUNG_CHECKS) report("hung");
    else report(isBehind && this.#wasBehind ? "behind" : "well");
    this.#wasBehind = isBehind;
    if (this.#silentChecks++ > 0) return;
    this.#ping(() => {
      if (this.#silentChecks > HUNG_CHECKS) report("well");
      this.#silentChecks = 0;
    });
  }

  /** Calls `onAnswer` once the application has handled all messages that were posted so far. */
  #ping(onAnswer: () => void): void {
    this.#pings.push(onAnswer);
    this.parts.postPing();
  }
}
