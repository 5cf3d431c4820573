/**
 * An idempotency key as bytes, in memory and in snapshots:
 *
 *     length u16  user in UTF-8  length u16  name in UTF-8
 *     keys  keyBytes  resultBytes                           the user's `Usage` in this `KeySegment`, up to and including this key
 *     hash  index  term
 *     length + 1  result                                    0 if the result is not kept
 *
 * The lengths of the texts are big-endian. All other numbers are varints (unsigned LEB128).
 */
import { EncodingError } from "../../../base/errors.js";
import { MAX_NAME } from "../../coordination/fields.js";
import type { CachedResult } from "../session-table.js";

/** A larger result is not kept with its key. */
export const MAX_RESULT_BYTES = 4 << 10;
export const MAX_TEXTS_BYTES = 2 * (2 + 3 * MAX_NAME);
export const MAX_RECORD_BYTES = MAX_TEXTS_BYTES + 7 * 8 + MAX_RESULT_BYTES;

const ENCODER = new TextEncoder();
const DECODER = new TextDecoder();

/** What the cluster knows of the action that has made a key. */
export interface KeyedAction {
  /** Tells a repeated action from a different one. */
  readonly hash: number;
  readonly result: CachedResult;
}

export interface Key extends KeyedAction {
  readonly user: string;
  readonly name: string;
  /** The table's `minute` when the key was made. */
  readonly minute: number;
}

/** What some keys count against the limits. */
export interface Usage {
  keys: number;
  keyBytes: number;
  resultBytes: number;
}

export function noUsage(): Usage {
  return { keys: 0, keyBytes: 0, resultBytes: 0 };
}

export function addUsage(sum: Usage, { keys, keyBytes, resultBytes }: Usage): Usage {
  sum.keys += keys;
  sum.keyBytes += keyBytes;
  sum.resultBytes += resultBytes;
  return sum;
}

/** The caller makes sure that `bytes` has room. */
export class RecordWriter {
  constructor(
    private readonly bytes: Uint8Array,
    public at = 0,
  ) {}

  text(text: string): this {
    const { written } = ENCODER.encodeInto(text, this.bytes.subarray(this.at + 2));
    this.bytes[this.at] = written >> 8;
    this.bytes[this.at + 1] = written;
    this.at += 2 + written;
    return this;
  }

  usage({ keys, keyBytes, resultBytes }: Usage): this {
    return this.number(keys).number(keyBytes).number(resultBytes);
  }

  action({ hash, result: { index, term, bytes } }: KeyedAction): this {
    this.number(hash).number(index).number(term);
    return bytes === null ? this.number(0) : this.number(bytes.length + 1).copy(bytes);
  }

  copy(bytes: Uint8Array): this {
    this.bytes.set(bytes, this.at);
    this.at += bytes.length;
    return this;
  }

  private number(value: number): this {
    for (; value >= 0x80; value = Math.floor(value / 0x80)) this.bytes[this.at++] = 0x80 + (value % 0x80);
    this.bytes[this.at++] = value;
    return this;
  }
}

/** Its methods throw an `EncodingError` at the end of `bytes`. */
export class RecordReader {
  constructor(
    private readonly bytes: Uint8Array,
    public at = 0,
  ) {}

  text(): string {
    const start = this.at + 2;
    return DECODER.decode(this.bytes.subarray(start, this.skipText().at));
  }

  skipText(): this {
    this.skip((this.byte() << 8) + this.byte());
    return this;
  }

  usage(): Usage {
    return { keys: this.number(), keyBytes: this.number(), resultBytes: this.number() };
  }

  /** The bytes of the result are a view of the record. */
  action(): KeyedAction {
    const hash = this.number();
    const index = this.number();
    const term = this.number();
    const length = this.number() - 1;
    return {
      hash,
      result: { index, term, bytes: length < 0 ? null : this.bytes.subarray(this.at, this.skip(length)) },
    };
  }

  private number(): number {
    for (let value = 0, scale = 1; scale <= Number.MAX_SAFE_INTEGER; scale *= 0x80) {
      const byte = this.byte();
      value += (byte & 0x7f) * scale;
      if (byte < 0x80) return value;
    }
    throw malformedKeys();
  }

  private byte(): number {
    return this.bytes[this.skip(1) - 1] as number;
  }

  private skip(length: number): number {
    this.at += length;
    if (this.at > this.bytes.length) throw malformedKeys();
    return this.at;
  }
}

export function malformedKeys(): EncodingError {
  return new EncodingError("the idempotency keys of the snapshot are malformed");
}
