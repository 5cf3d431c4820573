import { config } from "rxjs";
import { messageOf, RaftError } from "../base/errors.js";
import { printError } from "../base/warning.js";
import type { Term } from "../core/entry.js";
import type { RaftEventBody } from "../core/events.js";

/**
 * Collects the exceptions of a node's listeners for `SubscriberFailed` events. At most one such event follows each turn
 * of the node. Without this limit, a listener that always throws would cause an endless series of them.
 */
export class ListenerFailures {
  private count = 0;
  private message = "";
  private mayReport = false;
  private readonly streamErrors = new WeakSet<RaftError>();

  /** @param report publishes the event that `take` returns. It is never called during a turn. */
  constructor(
    private readonly onUnhandledError: (error: unknown) => void = reportUnhandled,
    private readonly report: () => void,
    private readonly hasFailed: () => boolean,
  ) {}

  /** Returns the function that takes the exceptions of one listener. Only its first goes to `onUnhandledError`. */
  ofListener(): (error: unknown) => void {
    let isFirst = true;
    return (error) => {
      this.message = messageOf(error);
      if (++this.count === 1) void Promise.resolve().then(() => this.reportIfDue());
      if (!isFirst) return;
      isFirst = false;
      try {
        this.onUnhandledError(error);
      } catch {
        // `SubscriberFailed` still reports the listener's exception.
      }
    };
  }

  /** Called with the error that ends one of the node's streams, before its subscriber gets it. */
  noteStreamError(error: unknown): void {
    if (error instanceof RaftError) this.streamErrors.add(error);
  }

  /**
   * True if an error that finds no error handler must follow the rule of RxJS, and end the process. A call that fails
   * inside a pipe, such as a refused `dispatch`, is only the exception of an operator.
   */
  isFatal(error: unknown): boolean {
    if (!(error instanceof RaftError)) return false;
    return this.streamErrors.has(error) || error.code === "RAFT_FATAL" || this.hasFailed();
  }

  /** Called after each turn. */
  noteTurn(): void {
    this.mayReport = true;
    this.reportIfDue();
  }

  /** Returns an event that counts the exceptions since the last one. */
  take(term: Term): RaftEventBody {
    const { count, message } = this;
    this.count = 0;
    return { type: "SubscriberFailed", term, error: message, count };
  }

  private reportIfDue(): void {
    if (this.count === 0 || !this.mayReport) return;
    this.mayReport = false;
    this.report();
  }
}

function reportUnhandled(error: unknown): void {
  if (config.onUnhandledError !== null) config.onUnhandledError(error);
  else printError("a listener threw (only its first exception is printed)", error);
}
