import { pacedSnapshot } from "../../../base/chunks.js";
import type { Clock } from "../../../base/ports.js";
import type { OwnDisk } from "./own-database.js";

/** A database gives up a copy that nobody reads, but a head with many idempotency keys may take minutes to send. */
const RENEWAL_BYTES = 1 << 20;

/** What the wrappers of the database have in their snapshot. */
interface Head {
  readonly chunks: readonly Uint8Array[];
  /** How far a reader had got at the latest renewal. Reading the same bytes again is no progress. */
  renewedAtBytes: number;
}

/**
 * Puts the snapshot of a database's wrappers in front of each copy of its file. That head stays in the thread of the
 * state machine, because there it shares the pages of the idempotency keys. The node's thread would need them twice.
 */
export class CopiesWithHead {
  private readonly heads = new Map<number, Head>();

  constructor(
    private readonly disk: () => OwnDisk,
    private readonly clock: Pick<Clock, "now" | "yield">,
  ) {}

  /**
   * Resolves with the length of the whole copy.
   * @param file resolves with the length of the file's copy, which has the same id and the same state as `head`.
   */
  async begin(id: number, head: AsyncIterable<Uint8Array>, file: Promise<number>): Promise<number> {
    const [fileBytes, chunks] = await Promise.allSettled([file, this.collect(head)]);
    if (fileBytes.status === "rejected") throw fileBytes.reason;
    if (chunks.status === "rejected") {
      this.disk().endCopy(id);
      throw chunks.reason;
    }
    this.heads.set(id, { chunks: chunks.value, renewedAtBytes: 0 });
    return chunks.value.reduce((sum, { length }) => sum + length, fileBytes.value);
  }

  async *read(id: number, offset: number): AsyncGenerator<Uint8Array> {
    // Without a head, the copy has ended, and the disk says so.
    const head = this.heads.get(id) ?? { chunks: [], renewedAtBytes: 0 };
    let position = 0;
    for (const chunk of head.chunks) {
      if (offset < position + chunk.length) yield chunk.subarray(Math.max(0, offset - position));
      position += chunk.length;
      if (position < head.renewedAtBytes + RENEWAL_BYTES) continue;
      head.renewedAtBytes = position;
      this.disk().renewCopy(id);
    }
    yield* this.disk().readCopy(id, Math.max(0, offset - position));
  }

  /** Without an id, it forgets all heads. */
  forget(id?: number): void {
    if (id === undefined) this.heads.clear();
    else this.heads.delete(id);
  }

  private async collect(head: AsyncIterable<Uint8Array>): Promise<Uint8Array[]> {
    const chunks: Uint8Array[] = [];
    for await (const chunk of pacedSnapshot(head, this.clock)) chunks.push(chunk);
    return chunks;
  }
}
