import { setMaxListeners } from "node:events";
import { constants } from "node:os";
import { BehaviorSubject, type Observable } from "rxjs";
import { realClock } from "../../../base/real-clock.js";
import { pause } from "../../../base/waits.js";

/** The delay between attempts to write to a full disk. It is long because each attempt may write a whole log file. */
export const SPACE_RETRY_MS = 500;
const DESCRIPTOR_RETRY_MS = 20;

/** The writes without which the log can't grow: a log record, the next log file, and a snapshot from the leader. */
type Need = "record" | "nextSegment" | "snapshot";

/**
 * Retries calls that fail for lack of disk space or file descriptors. To the node, such a call merely looks slow. There
 * are no retries while the storage is opening or closing, because the node's `start()` and `stop()` must not hang.
 */
export class Shortages {
  /** The writes that have failed for lack of space. The disk counts as full until this set is empty. */
  readonly #unmet = new Set<Need>();
  readonly #full = new BehaviorSubject<string | null>(null);
  /** See `Storage.full`. */
  readonly full: Observable<string | null> = this.#full.asObservable();
  #isOpen = false;
  readonly #closing = new AbortController();

  get isFull(): boolean {
    return this.#unmet.size > 0;
  }

  open(): void {
    this.#isOpen = true;
    setMaxListeners(0, this.#closing.signal); // no limit, because each waiting call adds a listener
  }

  /** Ends all waits. Each waiting call rejects with the error of its last attempt. */
  close(): void {
    this.#closing.abort();
    this.#full.complete();
  }

  noteNoSpace(need: Need, error: Error): void {
    this.#unmet.add(need);
    if (this.#full.value === null) this.#full.next(error.message);
  }

  noteSpace(need: Need): void {
    if (this.#unmet.delete(need) && this.#unmet.size === 0) this.#full.next(null);
  }

  /**
   * Repeats the write of a record until the disk has space for it. Each call of `write` must write the whole record
   * again, not only repeat the sync. After a failed sync, the operating system may drop the data, and a second sync
   * could then succeed although the data is not on the disk.
   */
  async withSpace(write: () => Promise<void>): Promise<void> {
    for (;;) {
      try {
        await write();
        return this.noteSpace("record");
      } catch (error) {
        if (!isOutOfSpace(error)) throw error;
        this.noteNoSpace("record", error);
        if (!(await this.#wait(SPACE_RETRY_MS))) throw error;
      }
    }
  }

  /** Repeats `call` for as long as it fails because no file descriptor is free. */
  async withDescriptor<T>(call: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (!hasCode(error, "EMFILE", "ENFILE") || !(await this.#wait(DESCRIPTOR_RETRY_MS))) throw error;
      }
    }
  }

  /** Waits before a retry. Returns false if the caller must give up, because the storage is opening or closing. */
  async #wait(ms: number): Promise<boolean> {
    const { signal } = this.#closing;
    if (!this.#isOpen) return false;
    await pause(ms, realClock, signal);
    return !signal.aborted;
  }
}

/** True if the disk is full, or the user's quota is used up. */
export function isOutOfSpace(error: unknown): error is Error {
  // Node.js doesn't set `code` to "EDQUOT" for a quota error, so check the numeric `errno` as well.
  return (
    hasCode(error, "ENOSPC", "EDQUOT") || (error as NodeJS.ErrnoException | null)?.errno === -constants.errno.EDQUOT
  );
}

/** Resolves with null if the call fails with one of these codes. */
export async function orNullOn<T>(call: Promise<T>, ...codes: string[]): Promise<T | null> {
  try {
    return await call;
  } catch (error) {
    if (hasCode(error, ...codes)) return null;
    throw error;
  }
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return codes.includes((error as NodeJS.ErrnoException | null)?.code ?? "");
}
