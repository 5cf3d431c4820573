import { StorageError } from "../../../base/errors.js";

/** A snapshot of the machine that can be closed at any moment, by somebody who is not its reader. */
export class Copy {
  private readonly source: AsyncIterator<Uint8Array>;
  private latest: Promise<IteratorResult<Uint8Array>> | null = null;
  private isClosed = false;

  constructor(chunks: AsyncIterable<Uint8Array>) {
    this.source = chunks[Symbol.asyncIterator]();
  }

  next(): Promise<IteratorResult<Uint8Array>> {
    if (this.isClosed)
      throw new StorageError("snapshot", "the database was closed or replaced while it was copied; try again");
    return (this.latest = this.source.next());
  }

  /** A generator that has not started would skip its `finally` blocks. */
  async close(): Promise<void> {
    this.isClosed = true;
    await Promise.allSettled([this.latest ?? this.source.next()]); // an error of reading is the reader's
    await this.source.return?.();
  }
}

export async function* readCopy(begun: Promise<Copy>, onEnd: () => void): AsyncGenerator<Uint8Array> {
  try {
    const copy = await begun;
    for (let next = await copy.next(); next.done !== true; next = await copy.next()) yield next.value;
  } finally {
    onEnd();
  }
}
