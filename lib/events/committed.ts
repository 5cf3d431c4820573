import { Observable } from "rxjs";
import { checkSignal, type CommittedOptions } from "../base/call.js";
import { refuseUnknownOptions } from "../base/check.js";
import { ConfigError } from "../base/errors.js";
import type { Codec, Committed } from "../base/ports.js";
import type { Entry, LogIndex } from "../core/entry.js";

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
  /** Called after each entry. Returns a promise if subscribers have held the thread so long that they should pause. */
  pause?(): Promise<void> | undefined;
}

/** The greatest size of one read from the log. A single entry may be larger. */
const CHUNK_BYTES = 256 * 1024;

/**
 * Emits each applied command once, in log order, beginning at index `from`: first the existing commands, then each new
 * one. Reads one chunk at a time, so memory use stays small even if the log grows fast.
 */
export function committedEntries<C>(
  log: AppliedLog,
  codec: Codec<C>,
  options: CommittedOptions,
): Observable<Committed<C>> {
  return new Observable((subscriber) => {
    refuseUnknownOptions(options, ["from", "signal"]);
    const { from = 1, signal } = options;
    checkSignal(signal);
    if (!Number.isInteger(from) || from < 1)
      throw new ConfigError([{ option: "from", value: from, allowed: "the index of an entry, at least 1" }]);
    let next = from;
    let isReading = false;
    let hasStopped = false;

    const readOn = async (): Promise<void> => {
      while (next <= log.appliedIndex) {
        for (const { index, term, kind, payload } of await log.readApplied(next, CHUNK_BYTES)) {
          if (isClosed(subscriber)) return;
          next = index + 1;
          if (kind === "command") subscriber.next({ index, term, command: codec.decode(payload) });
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
          if (next <= log.appliedIndex) follow();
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
    subscriber.add(
      log.progress.subscribe({
        next: follow,
        error: (fault: unknown) => subscriber.error(fault),
        complete: () => {
          hasStopped = true;
          if (!isReading) complete();
        },
      }),
    );
    follow();
  });
}

/**
 * A subscriber can unsubscribe between two entries. Reading `closed` through a function stops TypeScript from narrowing
 * it to `false` after the first check.
 */
function isClosed(subscriber: { readonly closed: boolean }): boolean {
  return subscriber.closed;
}
