import { type Page, StablePage } from "../../base/comparable.js";
import { concatBytes } from "../../base/chunks.js";
import { type Codec, encodeToBytes } from "../../base/ports.js";
import { digestOf } from "../../base/codec/digest.js";
import { decodeFrozen, decodeFrozenAtOnce, encodeState, isOwnCodec, keepingBuffers } from "../../base/codec/index.js";
import { isBuffer } from "../../base/codec/plain-data.js";
import { freezeWithPrototypes } from "../../base/codec/prototypes.js";
import { tableBuilder } from "../table/table.js";
import { MAX_WHOLE_STATE_BYTES } from "./changes.js";

/** The two kinds of state: frozen plain data, and anything that a `stateCodec` encodes. */
export interface StateForm<S> {
  readonly isFrozen: boolean;
  /**
   * Returns null if the bytes would exceed the limit.
   * @param isStrict keeps shared objects shared, or lets a `stateCodec` of rxraft keep each `Buffer`.
   */
  encode(state: S, maxBytes: number, isStrict: boolean): Uint8Array | null;
  decode(bytes: Uint8Array): S;
  /** Returns the state, or a copy if a function might change it. */
  lent(state: S): S;
  /** Returns a new state as a snapshot would restore it. @throws if it is no valid state. */
  adopted(state: S, checkedBefore?: S): S;
  /** Returns the bytes for a snapshot. Later actions don't change them. */
  slicesOf(state: S, isStrict: boolean): Iterable<Uint8Array>;
  restore(chunks: AsyncIterable<Uint8Array>): Promise<S>;
  /** Stands for the value of a state. Empty if that is not plain data. */
  digestOf(state: S): string;
  /** @throws if the state can't be compared. */
  pageOf(state: S): Page;
}

/** @param isStrict says whether the rules of `STRICT_FORMAT` hold. */
export function formOf<S>(codec: Codec<S> | null | undefined, isStrict = (): boolean => false): StateForm<S> {
  return codec === undefined || codec === null ? frozenForm() : new CodedForm(codec, isStrict);
}

function frozenForm<S>(): StateForm<S> {
  return {
    isFrozen: true,
    encode(state, maxBytes, isStrict) {
      const slices: Uint8Array[] = [];
      let bytes = 0;
      for (const slice of encodeState(state, isStrict)) {
        bytes += slice.length;
        if (bytes > maxBytes) return null;
        slices.push(slice);
      }
      return concatBytes(slices);
    },
    decode: (bytes) => decodeFrozenAtOnce(bytes, tableBuilder) as S,
    lent: (state) => state,
    adopted: (state, checkedBefore) => freezeWithPrototypes(state, checkedBefore, { has: isBuffer }),
    slicesOf: encodeState,
    restore: (chunks) => decodeFrozen(chunks, tableBuilder) as Promise<S>,
    digestOf: (state) => digestOf(state).text,
    pageOf: (state) => new StablePage(state, undefined, true),
  };
}

/** The codec's functions block the thread. So this form remembers if the state is too large to be worth a try. */
class CodedForm<S> implements StateForm<S> {
  readonly isFrozen = false;
  /** Set once the state has turned out not to be plain data. */
  private refusal: Error | null = null;
  /** The size of the latest encoding, for any purpose. */
  private knownBytes = 0;

  constructor(
    private readonly codec: Codec<S>,
    private readonly isStrict: () => boolean,
  ) {}

  encode(state: S, maxBytes: number, isStrict = this.isStrict()): Uint8Array | null {
    if (this.knownBytes > maxBytes) return null;
    const bytes = this.encodeWhole(state, isStrict);
    return bytes.length > maxBytes ? null : bytes;
  }

  private encodeWhole(state: S, isStrict = this.isStrict()): Uint8Array {
    const bytes = encodeToBytes(isStrict && isOwnCodec(this.codec) ? keepingBuffers(this.codec) : this.codec, state);
    this.knownBytes = bytes.length;
    return bytes;
  }

  decode(bytes: Uint8Array): S {
    return this.decodeOwn(Uint8Array.prototype.slice.call(bytes)); // the state may keep them, and change them
  }

  /** Like `decode`, for bytes that nobody else has. */
  private decodeOwn(bytes: Uint8Array): S {
    this.knownBytes = bytes.length;
    return this.codec.decode(bytes);
  }

  lent(state: S): S {
    return this.decode(this.encodeWhole(state));
  }

  adopted(state: S): S {
    return this.lent(state);
  }

  slicesOf(state: S): Iterable<Uint8Array> {
    return [this.encodeWhole(state)];
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<S> {
    const parts: Uint8Array[] = [];
    for await (const chunk of chunks) parts.push(chunk);
    return this.decodeOwn(concatBytes(parts));
  }

  digestOf(state: S): string {
    try {
      return digestOf(state).text;
    } catch {
      return ""; // its bytes can't stand in, because a codec may write other ones each time, as one that encrypts does
    }
  }

  pageOf(state: S): Page {
    if (this.refusal !== null) throw this.refusal;
    const advice = "give the store the option `comparable`";
    const bytes = this.encode(state, MAX_WHOLE_STATE_BYTES);
    if (bytes === null)
      throw new RangeError(`its stateCodec writes more than ${MAX_WHOLE_STATE_BYTES} bytes; ${advice}`);
    const copy = this.decode(bytes);
    try {
      digestOf(copy);
    } catch (cause) {
      throw (this.refusal = new TypeError(`its state is not plain data; ${advice}`, { cause }));
    }
    return new StablePage(copy);
  }
}
