import { join } from "node:path";
import { FILE_MODE, type Files, withFile } from "./disk.js";
import { hasCode, isOutOfSpace, orNullOn } from "./shortages.js";

const NAME = "rxraft.reserve";
export const MAX_RESERVE_BYTES = 16 << 20;
const PIECE_BYTES = 256 << 10;

/**
 * A file of zeros that holds space for a snapshot. If another program fills the disk, only a snapshot can free the log,
 * and a snapshot needs space first. The content of the file never matters, so it is not synced. Calls run in order.
 */
export class Reserve {
  bytes = 0;
  readonly #file: string;
  #last: Promise<unknown> = Promise.resolve();

  constructor(
    directory: string,
    private readonly files: Files,
  ) {
    this.#file = join(directory, NAME);
  }

  /** Takes over the file of an earlier run. */
  async open(files: Files): Promise<void> {
    const handle = await orNullOn(files.open(this.#file, "r"), "ENOENT");
    if (handle !== null) this.bytes = (await handle.stat().finally(() => handle.close())).size;
  }

  /** Stops early if the disk is full. */
  growTo(bytes: number): Promise<void> {
    return this.#inTurn(async () => {
      if (this.bytes >= bytes) return;
      await withFile(this.files.open(this.#file, "a", FILE_MODE), async (handle) => {
        const zeros = new Uint8Array(PIECE_BYTES);
        for (; this.bytes < bytes; this.bytes += PIECE_BYTES) await handle.writeFile(zeros);
      });
    }).catch((error: unknown) => {
      if (!isOutOfSpace(error) && !hasCode(error, "EMFILE", "ENFILE", "ENOENT")) throw error;
    });
  }

  release(): Promise<void> {
    return this.#inTurn(async () => {
      await this.files.rm(this.#file, { force: true });
      this.bytes = 0;
    });
  }

  #inTurn(step: () => Promise<void>): Promise<void> {
    const done = this.#last.then(step);
    this.#last = done.catch(() => undefined); // the caller gets the error
    return done;
  }
}
