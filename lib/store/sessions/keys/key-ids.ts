import { secureRandom } from "../../coordination/clock-and-random.js";
import { KEY_OVERHEAD_BYTES } from "./key-limits.js";
import { MAX_TEXTS_BYTES, RecordReader, RecordWriter } from "./key-record.js";

/** The first bytes of a record, by which an index finds it. */
export interface Prefix {
  readonly bytes: Uint8Array;
  readonly hash: number;
}

export interface KeyId {
  /** All records of the key's user begin with this. */
  readonly ofUser: Prefix;
  readonly ofKey: Prefix;
  /** What the key counts against the limit. */
  readonly keyBytes: number;
}

/** Encodes and hashes the texts of keys. */
export class KeyIds {
  /** Clients choose their keys, so they must not know which ones collide. No result and no snapshot depends on it. */
  private seed: number | null = null;
  private readonly texts = new Uint8Array(MAX_TEXTS_BYTES);
  /** One command asks for its key several times in a row. */
  private latest: { readonly user: string; readonly name: string; readonly id: KeyId } | null = null;

  /** The id is good until the next call. */
  of(user: string, name: string): KeyId {
    if (this.latest?.name === name && this.latest.user === user) return this.latest.id;
    new RecordWriter(this.texts).text(user).text(name);
    this.latest = { user, name, id: this.ofRecord(this.texts, 0) };
    return this.latest.id;
  }

  ofRecord(page: Uint8Array, start: number): KeyId {
    this.seed ??= newSeed();
    const reader = new RecordReader(page, start);
    const userEnd = reader.skipText().at;
    const end = reader.skipText().at;
    const ofUser = { bytes: page.subarray(start, userEnd), hash: hashOf(page, start, userEnd, this.seed) };
    const ofKey = { bytes: page.subarray(start, end), hash: hashOf(page, userEnd, end, ofUser.hash) };
    const lengthBytes = 2 * Uint16Array.BYTES_PER_ELEMENT;
    return { ofUser, ofKey, keyBytes: end - start - lengthBytes + KEY_OVERHEAD_BYTES };
  }
}

/** This runs while an entry is applied, where an exception would stop every member. */
function newSeed(): number {
  return ((typeof crypto === "undefined" ? Math.random() : secureRandom()) * 2 ** 32) | 0;
}

function hashOf(bytes: Uint8Array, start: number, end: number, seed: number): number {
  let hash = seed;
  for (let at = start; at < end; at += 1) hash = Math.imul(hash ^ (hash >>> 15) ^ (bytes[at] as number), 0x9e3779b1);
  return hash;
}
