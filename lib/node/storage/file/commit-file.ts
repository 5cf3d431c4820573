import { constants } from "node:fs";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { messageOf, StorageError, StorageFullError } from "../../../base/errors.js";
import type { RecoveredState, StoredCommit } from "../../../base/ports.js";
import { holdsEntry, storedCommit } from "../../../base/stored-commit.js";
import { backgroundClock } from "../../../base/real-clock.js";
import { pause } from "../../../base/waits.js";
import type { Incarnation, LogIndex, Term } from "../../../core/entry.js";
import { doAll, syncDirectory } from "./directory.js";
import { type Disk, FILE_MODE, type Files } from "./disk.js";
import { SECTOR_BYTES } from "./log-record.js";
import type { LogWriter } from "./log-writer.js";
import { readPart } from "./segment.js";
import { hasCode, isOutOfSpace, orNullOn } from "./shortages.js";

export const COMMIT_FILE = "commit";

/** The pause between two writes. */
const STEP_MS = 100;
const STEPS_PER_SYNC = 10;

/**
 * Keeps the commit index in the file `commit`. The log's records can't carry it, because older releases refuse a longer
 * state. The file is one sector, which is overwritten in place, in the background.
 *
 * An older commit index is always safe. So a file that is missing, damaged, of another version or of other data is
 * ignored, and a write that finds no space is tried again later. Any other failure stops the log, too.
 */
export class CommitFile {
  /** The newest value that is not written yet. */
  #waiting: StoredCommit | null = null;
  /** The value that is written, but not synced yet. */
  #unsynced: StoredCommit | null = null;
  #isNameDurable = false;
  /** The index that the file has. */
  #storedIndex: LogIndex = 0;
  /** Why the latest value could not be written; null if it could. */
  #obstacle: Error | null = null;
  /** Resolves when the newest value is synced; null if it is. Never rejects. */
  #run: Promise<void> | null = null;
  readonly #closing = new AbortController();

  /** @param pause resolves after `ms`, or as soon as `signal` aborts. */
  constructor(
    private readonly directory: string,
    private readonly incarnation: Incarnation,
    private readonly writer: Pick<LogWriter, "submit" | "state" | "fail" | "failure">,
    private readonly disk: Pick<Disk, "thread">,
    private readonly pause: (ms: number, signal: AbortSignal) => Promise<unknown> = pauseInRealTime,
  ) {}

  /**
   * Returns the stored value; null if there is none that belongs to the log `found`. From now on, the value on the disk
   * is not final.
   *
   * A release that doesn't know this file may have used the directory meanwhile. So the file also says how far the log
   * was. If the log has gone on, the value is not final. If the log lacks the entry but has a higher term, a recovery
   * has replaced it: a log that has lost its end can't have a higher term.
   */
  async open(found: RecoveredState): Promise<StoredCommit | null> {
    const files = this.disk.thread("log");
    const stored = await read(join(this.directory, COMMIT_FILE), files);
    if (stored?.incarnation !== this.incarnation) return null;
    const { last, isFinal, currentTerm, logEnd, note, applied } = stored;
    if (found.hardState.term > currentTerm && !holdsEntry(found, last)) return null;
    this.#storedIndex = last.index;
    if (isFinal) await this.#overwrite({ ...stored, isFinal: false }, files, true);
    const isUntouched = found.hardState.term === currentTerm && found.lastLog.index === logEnd;
    return storedCommit(last, isFinal && isUntouched, note, applied);
  }

  save(commit: StoredCommit): void {
    this.#waiting = commit;
    // `close` follows a final value at once, and writes it.
    if (!commit.isFinal) this.#run ??= this.#writeInSteps();
  }

  /** Makes the newest value durable, unless the log has failed. Call it before the log's writer finishes. */
  async close(): Promise<void> {
    this.#closing.abort();
    await this.#run;
    // The log's thread is idle now, while the background thread might have to start first.
    await this.#write(this.disk.thread("log"), true);
  }

  /**
   * Call it after `close`.
   * @param snapshotIndex the next start has the entries through this index anyway.
   * @throws {StorageFullError | StorageError} if the next start will have less than the final value says.
   */
  requireFinal(snapshotIndex: LogIndex): void {
    const kept = Math.max(this.#storedIndex, snapshotIndex);
    const cause = this.#obstacle;
    if (cause === null || this.#waiting?.isFinal !== true || this.#waiting.last.index <= kept) return;
    const isFull = [cause, cause.cause].some(isOutOfSpace);
    const message = `the node has stopped, but ${this.directory} could keep its state only through entry ${kept} of ${this.#waiting.last.index}; after a start, it lacks the rest until a leader answers`;
    if (isFull) throw new StorageFullError(message, { cause });
    throw new StorageError("close", `${message} (${cause.message})`, { cause });
  }

  async #writeInSteps(): Promise<void> {
    const { signal } = this.#closing;
    for (let step = 1; !signal.aborted && this.writer.failure === null; step++) {
      if (this.#waiting === null && this.#unsynced === null) break;
      await this.#write(this.disk.thread("background"), step % STEPS_PER_SYNC === 0).catch((error: unknown) =>
        this.writer.fail(error),
      );
      await this.pause(STEP_MS, signal);
    }
    this.#run = null;
  }

  async #write(files: Files, sync: boolean): Promise<void> {
    const commit = this.#waiting ?? (sync ? this.#unsynced : null);
    if (commit === null) return;
    // The barrier rejects if an append has failed. The caller of that append has the error.
    this.#obstacle = await this.writer.submit({ type: "barrier" }).then(
      () => null,
      (error: unknown) => error as Error,
    );
    if (this.#obstacle !== null) return;
    const { hardState, last } = this.writer.state;
    if (last.index < commit.last.index || last.term < commit.last.term) return; // a subclass delays `append`
    const content = { ...commit, incarnation: this.incarnation, currentTerm: hardState.term, logEnd: last.index };
    try {
      await this.#overwrite(content, files, sync);
    } catch (error) {
      if (hasCode(error, "ENOENT")) return; // the directory was removed, so no start will miss the value
      if (isOutOfSpace(error) || hasCode(error, "EMFILE", "ENFILE")) return void (this.#obstacle = error as Error);
      throw new StorageError(
        "saveCommit",
        `${join(this.directory, COMMIT_FILE)} can't be written (${messageOf(error)}); nothing more is written: fix the cause and start the node again`,
        { cause: error },
      );
    }
    this.#storedIndex = commit.last.index;
    if (this.#waiting === commit) this.#waiting = null;
    this.#unsynced = sync ? null : commit;
  }

  /** Opens the file each time, because an open file would keep the disk thread of an idle node alive. */
  async #overwrite(content: Content, files: Files, sync: boolean): Promise<void> {
    const handle = await files.open(
      join(this.directory, COMMIT_FILE),
      constants.O_WRONLY | constants.O_CREAT,
      FILE_MODE,
    );
    const write = async (): Promise<void> => {
      await handle.writeFile(encode(content));
      if (sync) await handle.datasync();
    };
    await doAll([write, () => handle.close()]);
    if (!sync || this.#isNameDurable) return;
    await syncDirectory(this.directory, files);
    this.#isNameDurable = true;
  }
}

export function pauseInRealTime(ms: number, signal: AbortSignal): Promise<unknown> {
  return pause(ms, backgroundClock, signal);
}

/**
 * The content of the file, big-endian, followed by zeros up to 512 bytes:
 *
 * ```
 * u32 CRC-32 of the next 52 bytes · u32 magic number · u32 version · u32 1 if final, otherwise 0
 * f64 incarnation · f64 index and f64 term of the committed entry · f64 current term · f64 last index of the log
 * u32 CRC-32 of the note · u8 length of the note · the note, in ASCII, padded to 255 bytes
 * u32 CRC-32 of the next 8 bytes · f64 the applied index; both are zero if there is none
 * ```
 *
 * Older releases neither read nor keep the note and the applied index.
 */
interface Content extends StoredCommit {
  readonly incarnation: Incarnation;
  readonly currentTerm: Term;
  readonly logEnd: LogIndex;
}

const MAGIC = 0x6d637872;
const VERSION = 1;
const CONTENT_BYTES = 56;
const NOTE_START = CONTENT_BYTES + 5;
const MAX_NOTE_BYTES = 255;
const APPLIED_START = NOTE_START + MAX_NOTE_BYTES + 4;

function encode({ isFinal, incarnation, last, currentTerm, logEnd, note = "", applied }: Content): Uint8Array {
  const bytes = new Uint8Array(SECTOR_BYTES);
  const view = new DataView(bytes.buffer);
  [MAGIC, VERSION, Number(isFinal)].forEach((value, i) => view.setUint32(4 + 4 * i, value));
  [incarnation, last.index, last.term, currentTerm, logEnd].forEach((value, i) => view.setFloat64(16 + 8 * i, value));
  view.setUint32(0, crc32(bytes.subarray(4, CONTENT_BYTES)));
  const { written } = new TextEncoder().encodeInto(note, bytes.subarray(NOTE_START, NOTE_START + MAX_NOTE_BYTES));
  view.setUint32(CONTENT_BYTES, crc32(bytes.subarray(NOTE_START, NOTE_START + written)));
  view.setUint8(NOTE_START - 1, written);
  if (applied === undefined) return bytes;
  view.setFloat64(APPLIED_START, applied);
  view.setUint32(APPLIED_START - 4, crc32(bytes.subarray(APPLIED_START, APPLIED_START + 8)));
  return bytes;
}

/** Returns null if the file is missing, is damaged, or has another version. */
async function read(file: string, files: Files): Promise<Content | null> {
  const handle = await orNullOn(files.open(file, "r"), "ENOENT");
  if (handle === null) return null;
  const bytes = await readPart(handle, 0, SECTOR_BYTES).finally(() => handle.close());
  const view = new DataView(bytes.buffer);
  const numbers = [0, 1, 2, 3, 4].map((i) => view.getFloat64(16 + 8 * i));
  const isValid =
    view.getUint32(0) === crc32(bytes.subarray(4, CONTENT_BYTES)) &&
    view.getUint32(4) === MAGIC &&
    view.getUint32(8) === VERSION &&
    numbers.every((number) => Number.isSafeInteger(number) && number >= 0);
  if (!isValid) return null;
  const [incarnation = 0, index = 0, term = 0, currentTerm = 0, logEnd = 0] = numbers;
  const text = bytes.subarray(NOTE_START, NOTE_START + view.getUint8(NOTE_START - 1));
  const hasNote = text.length > 0 && view.getUint32(CONTENT_BYTES) === crc32(text);
  const note = hasNote ? new TextDecoder().decode(text) : undefined;
  const hasApplied = view.getUint32(APPLIED_START - 4) === crc32(bytes.subarray(APPLIED_START, APPLIED_START + 8));
  const applied = hasApplied ? view.getFloat64(APPLIED_START) : undefined;
  return {
    ...storedCommit({ index, term }, view.getUint32(12) === 1, note, applied),
    incarnation,
    currentTerm,
    logEnd,
  };
}
