import type { Limits } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import { WaitingLine } from "../coordination/waiting-line.js";

/**
 * Assigns sequence numbers to a session's commands from a sliding window. The window ends at `ackedThrough + size`,
 * because the cluster stores at most `size` results per session. A command is "settled" once its `propose` call has
 * resolved or rejected. `ackedThrough` advances as the oldest commands settle. When the window is full, new commands
 * wait for `ackedThrough` to advance.
 *
 *     1 … ackedThrough │ ackedThrough + 1 … next − 1 │ next …
 *       all settled    │     pending or settled      │ not in use yet
 */
export class SequenceWindow {
  /** All commands up to and including this sequence number are settled, so the cluster may delete their results. */
  ackedThrough = 0;
  /** The commands that wait for a sequence number. It is empty unless the window is full. */
  readonly waiting: WaitingLine<number>;
  #next = 1;
  /** Settled sequence numbers above `ackedThrough`. */
  readonly #settled = new Set<number>();
  readonly #waitingForIdle: WaitingLine<void>;

  /** @param diagnose says why a wait has timed out. */
  constructor(
    private readonly size: number,
    clock: Clock,
    diagnose: () => string,
  ) {
    this.waiting = new WaitingLine(clock, diagnose);
    this.#waitingForIdle = new WaitingLine(clock, diagnose);
  }

  /** Returns the next sequence number, or null if the window is full. */
  take(): number | null {
    return this.#isFull ? null : this.#next++;
  }

  /** Called when the command with this sequence number has ended. Gives free numbers to waiting commands. */
  settle(sequence: number): void {
    if (sequence === this.ackedThrough + 1) this.ackedThrough = sequence;
    else this.#settled.add(sequence);
    while (this.#settled.size > 0 && this.#settled.delete(this.ackedThrough + 1)) this.ackedThrough += 1;
    while (!this.#isFull && this.waiting.length > 0) this.waiting.admit(this.#next++);
    if (this.#isIdle) this.#waitingForIdle.admitAll();
  }

  /** Resolves once no command is pending or waiting. */
  whenIdle(limits: Limits): Promise<void> {
    return this.#isIdle ? Promise.resolve() : this.#waitingForIdle.wait(limits);
  }

  get #isFull(): boolean {
    return this.#next > this.ackedThrough + this.size;
  }

  get #isIdle(): boolean {
    return this.#next === this.ackedThrough + 1;
  }
}
