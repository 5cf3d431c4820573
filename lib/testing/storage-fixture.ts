import assert from "node:assert/strict";
import type { RecoveredState, Storage, StorageIdentity } from "../base/ports.js";
import { configurationOf, encodeConfiguration } from "../core/configuration.js";
import { EMPTY_PAYLOAD, type Entry, type LogIndex, type Term } from "../core/entry.js";
import type { SnapshotMeta } from "../core/messages.js";
import type { DurableWrite } from "../core/turn.js";

/** A place for the data of one test case, such as a directory. It is empty at first. */
export interface StorageFixture {
  /**
   * Creates a `Storage` that keeps its data in this place, but does not open it. A case may call this several times,
   * even while another storage has the data open.
   */
  create(): Storage;
  /**
   * Kills the open storage, as a power cut or `kill -9` would. Acknowledged writes must survive; other writes may be
   * lost. Pending promises of the killed storage may resolve, reject or never settle.
   */
  crash(): void | Promise<void>;
  /** Deletes the data. */
  dispose(): void | Promise<void>;
}

export type NewFixture = () => StorageFixture | Promise<StorageFixture>;

export const IDENTITY: StorageIdentity = Object.freeze({ clusterId: "compliance", nodeId: "a" });

const CONFIGURATION = configurationOf({ a: "a:1", b: "b:1", c: "c:1" });

export interface StoreCase {
  readonly name: string;
  readonly body: (store: Store, newFixture: NewFixture) => Promise<void>;
}

export function storeCase(name: string, body: StoreCase["body"]): StoreCase {
  return { name, body };
}

/** `body` receives an open `Store`; the data is deleted at the end. */
export async function runCase(newFixture: NewFixture, body: StoreCase["body"]): Promise<void> {
  const fixture = await newFixture();
  try {
    const store = new Store(fixture);
    await store.open();
    await body(store, newFixture).catch(async (failure: unknown) => {
      await Promise.allSettled([store.storage.close()]); // an error while closing must not hide the failure
      throw failure;
    });
    await store.storage.close();
  } finally {
    await fixture.dispose();
  }
}

/** The storage under test, with helpers for the cases. */
export class Store {
  storage: Storage;
  state: RecoveredState | null = null;
  #writes = 0;

  constructor(readonly fixture: StorageFixture) {
    this.storage = fixture.create();
  }

  async open(): Promise<RecoveredState> {
    this.state = await this.storage.open(IDENTITY);
    return this.state;
  }

  async reopen(): Promise<RecoveredState> {
    await this.storage.close();
    this.storage = this.fixture.create();
    return await this.open();
  }

  async crash(): Promise<RecoveredState> {
    await this.fixture.crash();
    this.storage = this.fixture.create();
    return await this.open();
  }

  write({ hardState = null, truncateAfter = null, entries = [] }: Partial<Omit<DurableWrite, "id">>): Promise<void> {
    return this.storage.append({ id: ++this.#writes, hardState, truncateAfter, entries });
  }

  async save(last: LogIndex, term: Term, content: Uint8Array, replaceLog = false): Promise<SnapshotMeta> {
    return await this.storage.saveSnapshot(metaOf(last, term), chunked(content, 100_000), { replaceLog });
  }

  /** Reads the entries from `from` through `to`, in as many calls of `read` as necessary. */
  async readAll(from: LogIndex, to: LogIndex): Promise<Entry[]> {
    const entries: Entry[] = [];
    while (from + entries.length <= to) {
      const part = await this.storage.read(from + entries.length, to, 1_000_000);
      assert.ok(part.length > 0, "a read must return at least one entry");
      entries.push(...part);
    }
    return entries;
  }

  async snapshotBytes(offset = 0): Promise<Uint8Array> {
    const snapshot = await this.storage.readSnapshot(offset);
    assert.ok(snapshot !== null, "readSnapshot must return the snapshot");
    const parts: Uint8Array[] = [];
    for await (const chunk of snapshot.chunks) {
      assert.ok(chunk.length <= 256 * 1024, "a chunk must have at most 256 KiB");
      parts.push(chunk);
    }
    return Buffer.concat(parts);
  }
}

export function metaOf(last: LogIndex, term: Term): Omit<SnapshotMeta, "bytes"> {
  return { last: { index: last, term }, configuration: CONFIGURATION, configurationIndex: Math.min(1, last) };
}

export async function* chunked(content: Uint8Array, chunkBytes: number): AsyncGenerator<Uint8Array> {
  for (let from = 0; from < content.length; from += chunkBytes) yield content.subarray(from, from + chunkBytes);
}

/** Bytes that depend on `seed`, so that a test notices when two payloads are mixed up. */
export function bytesOf(length: number, seed: number): Uint8Array {
  const bytes = new Uint8Array(length);
  for (let i = 0; i < length; i++) bytes[i] = (i * 31 + seed * 17 + (i >> 8)) & 255;
  return bytes;
}

/** Command entries with the indexes `from` through `to`. Each payload depends on the index and the term. */
export function commands(from: LogIndex, to: LogIndex, term: Term, payloadBytes = 10): Entry[] {
  const entries: Entry[] = [];
  for (let index = from; index <= to; index++)
    entries.push({ index, term, kind: "command", payload: bytesOf(payloadBytes, index + 1000 * term) });
  return entries;
}

export function noop(index: LogIndex, term: Term): Entry {
  return { index, term, kind: "noop", payload: EMPTY_PAYLOAD };
}

export function configurationEntry(index: LogIndex, term: Term): Entry {
  return { index, term, kind: "configuration", payload: encodeConfiguration(CONFIGURATION) };
}

export function assertEntries(actual: readonly Entry[], expected: readonly Entry[]): void {
  assert.deepEqual(actual.map(plain), expected.map(plain));
}

function plain({ index, term, kind, payload }: Entry): unknown {
  return { index, term, kind, payload: Buffer.from(payload).toString("base64") };
}

/**
 * One test case of a suite such as `storageSuite`, for any test runner. `name` states a rule of the contract, and `run`
 * rejects if the code under test breaks that rule.
 */
export interface ComplianceCase {
  readonly name: string;
  run(): Promise<void>;
}
