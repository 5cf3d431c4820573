import { filter, Observable, type Subscription, take } from "rxjs";
import { withoutContext } from "../base/async-context.js";
import { checkSignal } from "../base/call.js";
import { refuseUnknownOptions } from "../base/check.js";
import { ConfigError } from "../base/errors.js";
import type { Codec, Committed } from "../base/ports.js";
import type { Warn } from "../base/warning.js";
import type { Entry, LogIndex } from "../core/entry.js";
import { type PacedOptions, WHEN_WANTED } from "./iteration.js";
import type { LogReader } from "./log-readers.js";
import type { EventStream } from "./stream.js";

/** The applied part of a node's log. */
export interface AppliedLog {
  readonly appliedIndex: LogIndex;
  /** Emits when `appliedIndex` may have grown. Completes when the node stops, and errors if the node fails. */
  readonly progress: Observable<void>;
  /**
   * Reads applied entries, beginning at index `from`. Returns at least one entry, and at most `maxBytes` unless the
   * first entry is larger.
   */
  readApplied(from: LogIndex, maxBytes: number): Promise<readonly Entry[]>;
  /** Keeps compaction from taking the reader's entries, within a bound. Returns a function that ends this. */
  hold(reader: LogReader): () => void;
  /** Called after each entry. Returns a promise if subscribers have held the thread so long that they should pause. */
  pause?(): Promise<void> | undefined;
}

/** The size of a read from the log. A single entry may be larger. */
const CHUNK_BYTES = 256 * 1024;
/**
 * While the subscriber is behind, the reads double until they reach one of these limits. Reads of a few large entries
 * would be slower than the writes of a burst.
 */
const MAX_CHUNK = { bytes: 4 << 20, entries: 1_000 };

/**
 * Emits each applied command once, in log order, beginning at index `from`: first the existing commands, then each new
 * one. Reads one chunk at a time, so memory use stays small even if the log grows fast.
 */
export function committedEntries<C>(
  log: AppliedLog,
  codec: Codec<C>,
  options: PacedOptions,
  stream: EventStream,
  warn: Warn,
): Observable<Committed<C>> {
  return new Observable((subscriber) => {
    refuseUnknownOptions(options, ["from", "signal"]);
    const { from = 1, signal, [WHEN_WANTED]: whenWanted } = options;
    checkSignal(signal);
    if (!Number.isInteger(from) || from < 1)
      throw new ConfigError([{ option: "from", value: from, allowed: "the index of an entry, at least 1" }]);
    const reader = { next: from };
    /** The last entry of the latest read. The reader has those up to it in memory. */
    let readThrough = 0;
    let isReading = false;
    let hasStopped = false;
    let isInLoopBody = false;

    const readOn = async (): Promise<void> => {
      for (let bytes = CHUNK_BYTES; reader.next <= log.appliedIndex;) {
        const entries = await log.readApplied(reader.next, bytes);
        readThrough = reader.next + entries.length - 1;
        bytes = entries.length < MAX_CHUNK.entries ? Math.min(2 * bytes, MAX_CHUNK.bytes) : CHUNK_BYTES;
        for (const { index, term, kind, payload } of entries) {
          if (isClosed(subscriber)) return;
          if (kind === "command")
            subscriber.next({ index, term, command: withoutContext(() => codec.decode(payload)) });
          // The log keeps the entry while a loop works on it, because the loop needs it again after a crash.
          isInLoopBody = true;
          if (whenWanted !== undefined) await whenWanted();
          isInLoopBody = false;
          reader.next = index + 1;
          const pause = log.pause?.();
          if (pause !== undefined) await pause;
        }
      }
    };
    const follow = (): void => {
      if (isReading) return;
      isReading = true;
      readOn().then(
        () => {
          isReading = false;
          if (isClosed(subscriber)) return;
          if (reader.next <= log.appliedIndex) follow();
          else if (hasStopped) subscriber.complete();
        },
        // A stopped node has closed its storage, so this read may fail. In that case, complete the stream normally.
        (error: unknown) => (hasStopped ? subscriber.complete() : subscriber.error(error)),
      );
    };
    const complete = (): void => subscriber.complete();
    if (signal?.aborted === true) return complete();
    signal?.addEventListener("abort", complete, { once: true });
    subscriber.add(() => signal?.removeEventListener("abort", complete));
    subscriber.add(log.hold(reader));
    if (whenWanted !== undefined)
      subscriber.add(warnOfLoss(stream, warn, reader, (compacted) => isInLoopBody && compacted > readThrough));
    subscriber.add(
      log.progress.subscribe({
        next: follow,
        error: (fault: unknown) => subscriber.error(fault),
        complete: () => {
          hasStopped = true;
          if (reader.next <= log.appliedIndex) follow();
          else if (!isReading) complete();
        },
      }),
    );
    follow();
  });
}

/** Every other reader gets an error at its next read. A loop that hangs never makes one. */
function warnOfLoss(
  stream: EventStream,
  warn: Warn,
  reader: LogReader,
  isLoss: (compacted: LogIndex) => boolean,
): Subscription {
  const losses = stream.folds.pipe(filter(({ current }) => isLoss(current.compacted.index)));
  return losses.pipe(take(1)).subscribe({
    next: ({ current: { nodeId, compacted } }) =>
      warn(
        "RXRAFT_READER_BEHIND",
        `${nodeId} has deleted its log through entry ${compacted.index}, but a \`for await\` loop is still at entry ${reader.next}, and will throw when it reaches a deleted one that it has not read; find what the loop waits for, or raise snapshotPolicy.catchUpBytes and keepEntries`,
      ),
    error: () => undefined, // the reader gets the node's error
  });
}

/**
 * A subscriber can unsubscribe between two entries. Reading `closed` through a function stops TypeScript from narrowing
 * it to `false` after the first check.
 */
function isClosed(subscriber: { readonly closed: boolean }): boolean {
  return subscriber.closed;
}
