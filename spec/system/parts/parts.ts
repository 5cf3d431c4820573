/** Parts as an application writes them. They behave well, until a row of the table replaces one of their methods. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { deserialize, serialize } from "node:v8";
import type { Codec, Committed, DiskMachine, StateMachine, Storage, Transport } from "../../../lib/index.js";
import { defined } from "../../support/defined.js";

export const STATE_BYTES = 1_024;
export const CHUNK_BYTES = 256;

export type Sleep = (ms: number) => Promise<void>;

/** Counts how often each command was applied. A command is its place in `counts`, and the right count is 1. */
export class Tally implements StateMachine<number, number, null, number[]> {
  counts: Uint8Array = new Uint8Array(STATE_BYTES);

  apply(batch: readonly Committed<number>[]): readonly number[] {
    return batch.map(({ command }) => (this.counts[command] = (this.counts[command] ?? 0) + 1));
  }

  query(): number[] {
    return [...this.counts];
  }

  comparable(): { data: unknown; next?: unknown } {
    return { data: this.counts.join("") };
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return inChunks(this.counts.slice());
  }

  /** Keeps all chunks until the last one, and takes a short snapshot for one that ends in zeros. */
  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const all = [];
    for await (const chunk of chunks) all.push(chunk);
    this.counts = new Uint8Array(Buffer.concat(all, STATE_BYTES));
  }

  reset(): void {
    this.counts = new Uint8Array(STATE_BYTES);
  }
}

/** Without a directory, the object itself stands for the database, and outlives its nodes. */
export class DiskTally implements DiskMachine<number, number, null, number[]> {
  readonly tally = new Tally();
  private mark: string | null = null;
  private kept = new Map<number, number>();

  constructor(private readonly directory?: string) {}

  get counts(): Uint8Array {
    return this.tally.counts;
  }

  open(): string | null {
    const file = this.directory && join(this.directory, "tally");
    if (file && existsSync(file))
      [this.tally.counts, this.kept, this.mark] = deserialize(readFileSync(file)) as [
        Uint8Array,
        Map<number, number>,
        string,
      ];
    return this.mark;
  }

  apply(batch: readonly Committed<number>[], mark: string): readonly number[] {
    const results = this.tally.apply(batch);
    batch.forEach(({ index }, place) => this.kept.set(index, defined(results[place])));
    this.commit(mark);
    return results;
  }

  results(indexes: readonly number[]): readonly number[] {
    return indexes.map((index) => defined(this.kept.get(index)));
  }

  sync(mark: string): void {
    this.commit(mark);
  }

  query(): number[] {
    return this.tally.query();
  }

  comparable(): { data: unknown; next?: unknown } {
    return this.tally.comparable();
  }

  snapshot(): AsyncIterable<Uint8Array> {
    return this.tally.snapshot();
  }

  async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    await this.tally.restore(chunks);
    this.commit(mark);
  }

  close(): void {
    // Each transaction has closed the file.
  }

  private commit(mark: string): void {
    this.mark = mark;
    if (this.directory && existsSync(this.directory))
      writeFileSync(join(this.directory, "tally"), serialize([this.counts, this.kept, mark]));
  }
}

export function jsonCommands(): Codec<unknown> {
  return {
    encode: (command) => Buffer.from(JSON.stringify(command)),
    decode: (bytes) => JSON.parse(Buffer.from(bytes).toString()) as unknown,
  };
}

/** Has only the public methods. Like a storage with files, it takes some time before it reads a snapshot's first chunk. */
export function ownStorage(inner: Storage, sleep: Sleep): Storage {
  return {
    open: (identity) => inner.open(identity),
    append: (write) => inner.append(write),
    saveCommit: (...values) => inner.saveCommit?.(...values),
    read: (from, to, maxBytes) => inner.read(from, to, maxBytes),
    compact: (through) => inner.compact(through),
    saveSnapshot: (meta, chunks, options) => sleep(20).then(() => inner.saveSnapshot(meta, chunks, options)),
    readSnapshot: (offset) => inner.readSnapshot(offset),
    close: () => inner.close(),
  };
}

/** Has only the public members. */
export function ownTransport(inner: Transport): Transport {
  const { messages, connections, rejections, drops } = inner;
  return {
    ...{ messages, connections, rejections, drops },
    start: (identity) => inner.start(identity),
    setPeers: (addresses) => inner.setPeers(addresses),
    send: (to, message) => inner.send(to, message),
    flush: () => inner.flush(),
    stop: () => inner.stop(),
  };
}

export async function* inChunks(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) yield bytes.subarray(at, at + CHUNK_BYTES);
}
