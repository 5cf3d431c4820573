import { setMaxListeners } from "node:events";
import { constants } from "node:os";
import { setTimeout as delay } from "node:timers/promises";
import { BehaviorSubject, type Observable } from "rxjs";

/** The delay between attempts to write to a full disk. It is long because each attempt may write a whole log file. */
export const SPACE_RETRY_MS = 500;
const DESCRIPTOR_RETRY_MS = 20;

/** A write that the log needs in order to advance: a record, the next log file, or a snapshot from the leader. */
type Need = "record" | "nextSegment" | "snapshot";

/**
 * Retries calls that fail for lack of disk space or file descriptors. To the node, such a call merely looks slow. There
 * are no retries while the storage opens or closes, because the node's `start()` and `stop()` must not hang.
 */
export class Shortages {
  /** The work that waits for space. */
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
   * Repeats the write of a record until the disk has space for it. `write` must write every byte again. After a failed
   * sync, the system may have dropped the data, so a second sync alone would prove nothing.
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

  /** Repeats a file call until it gets a descriptor. */
  async withDescriptor<T>(call: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (!hasCode(error, "EMFILE", "ENFILE") || !(await this.#wait(DESCRIPTOR_RETRY_MS))) throw error;
      }
    }
  }

  /** Returns false if the caller must give up. */
  async #wait(ms: number): Promise<boolean> {
    return this.#isOpen && (await delay(ms, true, { signal: this.#closing.signal }).catch(() => false));
  }
}

/** True if the disk is full, or the user's quota is used up. */
export function isOutOfSpace(error: unknown): error is Error {
  // Node.js doesn't set `code` to "EDQUOT" for a quota error, so check the numeric `errno` as well.
  return (
    hasCode(error, "ENOSPC", "EDQUOT") || (error as NodeJS.ErrnoException | null)?.errno === -constants.errno.EDQUOT
  );
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return codes.includes((error as NodeJS.ErrnoException | null)?.code ?? "");
}
