import type { CorruptLogError } from "../../../base/errors.js";
import { type Entry, entryBytes, type LogIndex, type Term } from "../../../core/entry.js";
import { LogSummary } from "../log-summary.js";
import { damage } from "./damage.js";
import type { Files } from "./disk.js";
import { BlockReader } from "./log-block.js";
import { blocksIn, type LogState } from "./log-record.js";
import type { Extent, Segments } from "./segments.js";

/**
 * The maximum total size of the entries that one `read` returns. A single larger entry is still returned. Reading 1 MiB
 * takes about a millisecond.
 */
const MAX_READ_BYTES = 1024 * 1024;

/** Reads durable entries. Verifies the checksum of a block each time it reads the block. */
export class LogReader {
  constructor(
    private readonly segments: Segments,
    private readonly files: Files,
  ) {}

  async termAt(index: LogIndex): Promise<Term> {
    for await (const [extent, bytes] of this.segments.read(index, index, this.files))
      for (const block of blocksFrom(index, extent, bytes))
        while (block.next()) if (block.index === index) return block.term;
    throw missing(index);
  }

  /**
   * Reads the entries from `from` to `to`, which must be in the log. Returns at least one entry, and further entries
   * only as far as they fit into `maxBytes` and `MAX_READ_BYTES`.
   */
  async read(from: LogIndex, to: LogIndex, maxBytes: number): Promise<Entry[]> {
    const limit = Math.min(maxBytes, MAX_READ_BYTES);
    const entries: Entry[] = [];
    let bytes = 0;
    for await (const [extent, content] of this.segments.read(from, to, this.files, limit + (64 << 10))) {
      for (const block of blocksFrom(from + entries.length, extent, content)) {
        while (block.next() && block.index <= to) {
          if (block.index < from) continue;
          const entry = block.entry();
          bytes += entryBytes(entry);
          if (bytes > limit && entries.length > 0) return entries;
          entries.push(entry);
        }
        if (block.last >= to) return entries;
      }
    }
    throw missing(from + entries.length);
  }

  /**
   * Reads the whole log. Verifies that all entries after `compacted` are present and intact, up to and including
   * `last`. Collects the terms and configurations that `Storage.open` returns.
   */
  async scan({ compacted, last }: LogState): Promise<LogSummary> {
    const summary = new LogSummary();
    let lastTerm = compacted.term;
    let next = compacted.index + 1;
    for await (const [extent, bytes] of this.segments.read(next, last.index, this.files)) {
      for (const block of blocksFrom(next, extent, bytes)) {
        while (block.next() && block.index <= last.index) {
          if (block.index < next) continue;
          lastTerm = block.term;
          summary.add(block);
          next++;
        }
        if (next > last.index) break;
      }
    }
    if (next <= last.index) throw missing(next);
    if (lastTerm !== last.term) throw damage("log", last.index, `its term is ${lastTerm}, not ${last.term}`);
    return summary;
  }
}

/**
 * Yields the verified blocks of an extent (a byte range of one log file), starting with the block that holds `index`.
 * Throws if an entry is missing.
 */
function* blocksFrom(index: LogIndex, extent: Extent, bytes: Uint8Array): Generator<BlockReader, void, undefined> {
  if (extent.first > index) throw missing(index);
  let next = index;
  for (const { offset, end, first, last } of blocksIn(bytes, extent.offset, extent.first)) {
    if (last < next) continue;
    if (first > extent.last) break;
    const block = new BlockReader(bytes.subarray(offset - extent.offset, end - extent.offset), first, extent.last);
    yield block;
    next = block.last + 1;
  }
  if (next <= extent.last) throw missing(next);
}

function missing(index: LogIndex): CorruptLogError {
  return damage("log", index, "the entry is missing although it was acknowledged");
}
