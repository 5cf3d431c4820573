import { map, type Observable } from "rxjs";
import { PendingCall } from "../../base/call.js";
import { StorageError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { Entry, LogIndex } from "../../core/entry.js";
import type { AppliedLog } from "../../events/committed.js";
import { type LogReader, readThrough } from "../../events/log-readers.js";
import type { EventStream } from "../../events/stream.js";
import type { ErrorCodec } from "./error-codec.js";
import type { ToApplication, ToWorker } from "./messages.js";

/** Subscribers pause after they have held the thread for this long. */
const HOLD_MS = 20;

interface LogRequest {
  readonly from: LogIndex;
  readonly maxBytes: number;
  readonly call: PendingCall<readonly Entry[]>;
}

/**
 * The node's log, for the subscribers of `committed()`. Only one read at a time is sent to the node's thread. If its
 * result includes the first entry of another waiting read, the result answers that read too. This keeps memory use and
 * traffic between the threads independent of the number of subscribers.
 */
export class RemoteLog implements AppliedLog {
  readonly progress: Observable<void>;
  /** The waiting reads. The first one was sent to the node's thread. */
  private requests: LogRequest[] = [];
  private answers = 0;
  private readonly readers = new Set<LogReader>();
  /** What the node's thread was last told to hold. It may be behind the readers, but never ahead. */
  private heldFrom = Infinity;

  private endedWith: Error | null = null;
  /** When the subscribers got the thread; see `pause`. */
  private heldSince = 0;
  private paused = 0;

  constructor(
    private readonly stream: Pick<EventStream, "fold" | "folds">,
    private readonly clock: Clock,
    private readonly errors: ErrorCodec,
    private readonly post: (message: ToWorker) => void,
    private readonly machine: Pick<AppliedLog, "appliedIndex"> = { appliedIndex: 0 },
  ) {
    this.progress = stream.folds.pipe(map(() => undefined));
  }

  /** No event reports a batch that was under way when the node stopped, but the state includes it. */
  get appliedIndex(): LogIndex {
    const { runningState, applied } = this.stream.fold.current;
    return runningState === "stopped" ? Math.max(applied.index, this.machine.appliedIndex) : applied.index;
  }

  readApplied(from: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    if (this.endedWith !== null) return Promise.reject(this.endedWith);
    const call = new PendingCall<readonly Entry[]>(0, Infinity);
    if (this.requests.push({ from, maxBytes, call }) === 1) this.sendFirst();
    return call.promise;
  }

  hold(reader: LogReader): () => void {
    this.readers.add(reader);
    if (reader.next < this.heldFrom) this.postHold(reader.next);
    return () => {
      this.readers.delete(reader);
      if (this.readers.size === 0) this.postHold(Infinity);
    };
  }

  /** Lets answers, commands and the end of a lease overtake a slow subscriber. */
  pause(): Promise<void> | undefined {
    if (this.clock.now() - this.heldSince < HOLD_MS) return undefined;
    this.paused += 1;
    return new Promise((resolve) =>
      this.clock.yield(() => {
        this.paused -= 1;
        this.heldSince = this.clock.now();
        resolve();
      }),
    );
  }

  handle(message: Extract<ToApplication, { type: "entries" | "readFailed" }>): void {
    this.heldSince = this.clock.now();
    if (message.type === "readFailed") this.requests[0]?.call.reject(this.errors.decode(message.error));
    else
      for (const { from, call } of this.requests) {
        const at = from - (message.entries[0]?.index ?? 0);
        if (message.entries[at] !== undefined) call.resolve(message.entries.slice(at));
      }
    const [asked] = this.requests;
    if (asked?.call.isDone === false)
      asked.call.reject(new StorageError("readEntries", `storage did not return entry ${asked.from}`));
    this.requests = this.requests.filter(({ call }) => !call.isDone);
    // After every second read, move the request with the highest index to the front. Without this priority, subscribers
    // that replay old entries could starve a subscriber that waits for the newest entries.
    if (++this.answers % 2 === 0 && this.requests.length > 1) {
      const furthest = this.requests.reduce((a, b) => (b.from > a.from ? b : a));
      this.requests = [furthest, ...this.requests.filter((request) => request !== furthest)];
    }
    this.sendFirst();
  }

  /** Resolves when no reads are pending. A stopping node waits for this, so that subscribers get the last entries. */
  async whenIdle(): Promise<void> {
    do {
      await Promise.allSettled(this.requests.map(({ call }) => call.promise));
      await new Promise<void>((resolve) => this.clock.yield(resolve));
    } while (this.requests.length + this.paused > 0);
  }

  /** Rejects the waiting reads after the node's thread has ended. */
  end(error: Error): void {
    this.endedWith = error;
    for (const { call } of this.requests.splice(0)) call.reject(error);
  }

  /**
   * Sends the first waiting read. A lagging subscriber can catch up only if each read returns more entries than the
   * state machine applies in one batch. By default, a read and a batch have the same size limit, so this method doubles
   * the limit of the read.
   */
  private sendFirst(): void {
    const [first] = this.requests;
    if (first === undefined) return;
    this.postHold(readThrough(this.readers) + 1);
    this.post({ type: "readLog", from: first.from, maxBytes: 2 * first.maxBytes });
  }

  private postHold(next: LogIndex): void {
    if (next !== this.heldFrom) this.post({ type: "holdLog", next });
    this.heldFrom = next;
  }
}
