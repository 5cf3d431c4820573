import { closeSync, fstatSync, openSync } from "node:fs";
import { StorageError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { isOutOfRoom } from "../base/driver.js";
import type { DatabaseFile } from "../file/file.js";
import { SMALL_BYTES } from "../file/other-process.js";
import { compactElsewhere, compactHere, completerOf } from "./compaction.js";
import { withoutDeletedRows } from "./free-pages.js";
import type { FrozenFile, Image } from "./frozen-file.js";
import { createDraft, removeDraft } from "./side-files.js";
import { readInto } from "../file/wal.js";

/** A multiple of every page size. */
const CHUNK_BYTES = 256 << 10;

export interface CopyContext {
  readonly file: DatabaseFile;
  readonly clock: Pick<Clock, "schedule">;
  /** Makes the error for a damaged file. */
  readonly damaged: (problem: string) => Error;
  /** Called when `isFrozen` has become false. */
  readonly onReleased: (reason: unknown) => void;
}

/** A frozen file costs more with each write. So a copy is ended if its readers get no further for `ms`. */
export interface StallLimit {
  readonly ms: number;
  /** Asked whenever that time is over. True grants it once more. */
  readonly isExtended?: () => boolean;
}

/** The database as of one moment, for a transfer or a backup. It reads the frozen file, or a compacted file of its own. */
export class Copy {
  private image: Image;
  private draft: { readonly path: string; readonly descriptor: number } | null = null;
  private readonly ended = new AbortController();
  /** The furthest that a reader has got. */
  private reached = 0;
  private cancelTimer = (): void => undefined;
  private frozen: FrozenFile | null;

  constructor(
    private readonly context: CopyContext,
    frozen: FrozenFile,
    private readonly stallLimit: StallLimit,
  ) {
    this.image = frozen.image();
    this.frozen = frozen;
  }

  get isFrozen(): boolean {
    return this.frozen !== null;
  }

  /** The size of its own file so far. */
  get draftBytes(): number {
    return this.draft === null ? 0 : fstatSync(this.draft.descriptor).size;
  }

  /** Call it before the database changes. Resolves with the length of the copy. */
  async prepare(form: "plain" | "zeroed" | "compacted"): Promise<number> {
    if (form === "compacted" && (await this.compact())) return this.image.bytes;
    const image = form === "plain" ? this.image : withoutDeletedRows(this.image);
    if (image === null) throw this.context.damaged("its list of free pages is wrong");
    this.image = image;
    this.watchProgress();
    return image.bytes;
  }

  async *read(offset: number): AsyncGenerator<Uint8Array> {
    const { image } = this;
    for (let start = offset - (offset % CHUNK_BYTES); Math.max(start, offset) < image.bytes; start += CHUNK_BYTES) {
      const end = Math.min(start + CHUNK_BYTES, image.bytes);
      // A peer that refuses the first bytes must not cost a check each time.
      if (end > SMALL_BYTES) void this.frozen?.findDamage();
      if (end === image.bytes) await this.requireSound().finally(() => this.watchProgress());
      this.ended.signal.throwIfAborted();
      if (end > this.reached) this.watchProgress();
      this.reached = Math.max(this.reached, end);
      yield image.read(start, end - start).subarray(Math.max(0, offset - start));
    }
  }

  /** See `OwnDisk.renewCopy`. */
  renew(): void {
    this.ended.signal.throwIfAborted();
    this.watchProgress();
  }

  /** @param reason what its readers get from now on. */
  end(reason: unknown): void {
    this.ended.abort(reason);
    this.release(reason);
    this.dropDraft();
  }

  /** Resolves with false if that needs more room, changes the schema, or would block the thread for long. */
  private async compact(): Promise<boolean> {
    const { file } = this.context;
    const isSmall = file.size.usedBytes <= SMALL_BYTES;
    if (!isSmall && this.frozen?.isCurrent !== true) return false;
    try {
      const path = createDraft(file.directory);
      const { descriptor } = (this.draft = { path, descriptor: openSync(path, "r") });
      void this.frozen?.findDamage();
      const complete = completerOf(file);
      if (isSmall) compactHere(file, path);
      if ((isSmall || (await compactElsewhere(file, path, this.ended.signal))) && complete(path)) {
        await this.requireSound();
        this.image = imageOf(descriptor, this.image.pageBytes);
        this.release(undefined);
        return true;
      }
    } catch (error) {
      if (this.ended.signal.aborted || !isOutOfRoom(error)) throw error;
    }
    this.dropDraft();
    return false;
  }

  private async requireSound(): Promise<void> {
    this.cancelTimer();
    const problem = (await this.frozen?.findDamage()) ?? null;
    this.ended.signal.throwIfAborted();
    if (problem !== null) throw this.context.damaged(problem);
  }

  private watchProgress(): void {
    this.cancelTimer();
    if (!this.isFrozen) return;
    const { ms, isExtended } = this.stallLimit;
    this.cancelTimer = this.context.clock.schedule(ms, () => {
      try {
        if (isExtended?.() === true) return this.watchProgress();
      } catch (error) {
        return this.end(error); // thrown from a timer, it would end the process
      }
      const message = `a copy of the database was ended, because nobody has read on for ${ms} ms; try again, and read without long pauses`;
      this.end(new StorageError("snapshot", message));
    });
  }

  private release(reason: unknown): void {
    this.cancelTimer();
    if (this.frozen === null) return;
    this.frozen = null;
    this.context.onReleased(reason);
  }

  private dropDraft(): void {
    const { draft } = this;
    this.draft = null;
    if (draft === null) return;
    closeSync(draft.descriptor);
    removeDraft(draft.path);
  }
}

function imageOf(descriptor: number, pageBytes: number): Image {
  const read = (position: number, length: number): Buffer => {
    const bytes = Buffer.allocUnsafe(length);
    if (readInto(bytes, descriptor, position) === length) return bytes;
    throw new StorageError("snapshot", "the compacted copy of the database has lost its end; check the disk");
  };
  return { bytes: fstatSync(descriptor).size, pageBytes, read };
}
