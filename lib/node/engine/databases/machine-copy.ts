import { begun } from "../../../base/chunks.js";
import { StorageError } from "../../../base/errors.js";

/** A snapshot of the machine that can be closed at any moment, by somebody who is not its reader. */
export class Copy {
  private readonly source: AsyncGenerator<Uint8Array, void>;
  private isClosed = false;

  constructor(chunks: AsyncIterable<Uint8Array>) {
    this.source = begun(chunks);
  }

  next(): Promise<IteratorResult<Uint8Array>> {
    if (this.isClosed)
      throw new StorageError("snapshot", "the database was closed or replaced while it was copied; try again");
    return this.source.next();
  }

  async close(): Promise<void> {
    this.isClosed = true;
    await this.source.return(); // waits for the chunk that is being read
  }
}

export async function* readCopy(beginning: Promise<Copy>): AsyncGenerator<Uint8Array> {
  const copy = await beginning;
  for (let next = await copy.next(); next.done !== true; next = await copy.next()) yield next.value;
}
