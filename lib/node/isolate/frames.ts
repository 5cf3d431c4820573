import type { LogIndex, Term } from "../../core/entry.js";
import { Run } from "../../core/run.js";

/** Small numbers are doubled before they are packed, so their first byte is even. This one marks any other number. */
const FLOAT = 1;
const MAX_SMALL = 2 ** 30 - 1;

const FIRST_BYTES = 64 << 10;

/** A buffer that has grown beyond this size is replaced by a small one after its frame is sent. */
const MAX_KEPT_BYTES = 8 << 20;

/** Payloads may keep a frame in memory that is this many times their length, and this many bytes more. */
const MAX_PINNED_FACTOR = 4;
const MAX_PINNED_BYTES = 1 << 10;

/**
 * Packs many messages into one `ArrayBuffer`, which is transferred to the other thread. Cloning each message would be
 * ten times slower. The writer keeps its buffer for the next frame: `takeFrame` returns a copy of the used part.
 */
export class BatchWriter {
  #buffer = Buffer.from(new ArrayBuffer(FIRST_BYTES));
  #view = new DataView(this.#buffer.buffer);
  #at = 0;

  /** The length of the current frame. */
  get bytes(): number {
    return this.#at;
  }

  byte(value: number): void {
    this.#reserve(1);
    this.#view.setUint8(this.#at, value);
    this.#at += 1;
  }

  /**
   * Most numbers are small and whole. Such a number takes 7 bits a byte, lowest first, and the top bit of a byte says
   * that more follow. Any other number is `FLOAT` and its 8 bytes.
   */
  number(value: number): void {
    this.#reserve(9);
    const buffer = this.#buffer;
    if ((value & MAX_SMALL) === value) {
      let small = value << 1;
      for (; small >= 128; small >>>= 7) buffer[this.#at++] = 128 | (small & 127);
      buffer[this.#at++] = small;
      return;
    }
    buffer[this.#at] = FLOAT;
    this.#view.setFloat64(this.#at + 1, value);
    this.#at += 9;
  }

  data(bytes: Uint8Array): void {
    this.number(bytes.length);
    this.#reserve(bytes.length);
    this.#buffer.set(bytes, this.#at);
    this.#at += bytes.length;
  }

  payloads(payloads: readonly Uint8Array[]): void {
    let bytes = 0;
    for (const { length } of payloads) bytes += 4 + length;
    this.number(payloads.length);
    this.number(bytes);
    this.#reserve(bytes);
    const buffer = this.#buffer;
    const view = this.#view;
    let at = this.#at;
    for (const payload of payloads) {
      view.setUint32(at, payload.length, true);
      buffer.set(payload, at + 4);
      at += 4 + payload.length;
    }
    this.#at = at;
  }

  /** Writes the payloads of a run, and where each lies. If they are in one buffer, they are copied in one piece. */
  run(run: Run): void {
    const { count, isInOneBuffer } = run;
    const base = run.startAt(0);
    const bytes = isInOneBuffer ? run.startAt(count - 1) + run.lengthAt(count - 1) - base : run.payloadBytes;
    this.number(count);
    this.#reserve(8 * count + bytes);
    const data = this.#at + 8 * count;
    if (isInOneBuffer) this.#buffer.set(run.bufferAt(0).subarray(base, base + bytes), data);
    for (let at = 0, end = 0; at < count; at += 1) {
      const start = isInOneBuffer ? run.startAt(at) - base : end;
      end = start + run.lengthAt(at);
      this.#view.setUint32(this.#at + 8 * at, start, true);
      this.#view.setUint32(this.#at + 8 * at + 4, end, true);
      if (!isInOneBuffer) this.#buffer.set(run.bufferAt(at), data + start);
    }
    this.#at = data + bytes;
  }

  text(text: string): void {
    const length = Buffer.byteLength(text);
    this.number(length);
    this.#reserve(length);
    this.#at += this.#buffer.write(text, this.#at, "utf8");
  }

  /** A node id. It is short and ASCII, so a loop is faster than `text`. */
  name(name: string): void {
    this.#reserve(1 + name.length);
    this.#buffer[this.#at++] = name.length;
    for (let at = 0; at < name.length; at += 1) this.#buffer[this.#at++] = name.charCodeAt(at);
  }

  /** Returns the current frame and begins the next one. */
  takeFrame(): ArrayBuffer {
    const copy = Buffer.allocUnsafeSlow(this.#at);
    this.#buffer.copy(copy, 0, 0, this.#at);
    const frame = copy.buffer;
    this.#at = 0;
    if (this.#buffer.length > MAX_KEPT_BYTES) this.#grow(FIRST_BYTES);
    return frame;
  }

  #reserve(bytes: number): void {
    if (this.#at + bytes > this.#buffer.length) this.#grow(Math.max(this.#buffer.length * 2, this.#at + bytes));
  }

  #grow(length: number): void {
    const buffer = Buffer.from(new ArrayBuffer(length));
    buffer.set(this.#buffer.subarray(0, this.#at));
    this.#buffer = buffer;
    this.#view = new DataView(buffer.buffer);
  }
}

/** Reads a frame written by a `BatchWriter`. */
export class BatchReader {
  readonly #frame: ArrayBuffer;
  readonly #view: DataView;
  #at = 0;

  /** @param start the length of the head, which the reader skips. */
  constructor(frame: ArrayBuffer, start = 0) {
    this.#at = start;
    this.#frame = frame;
    this.#view = new DataView(frame);
  }

  get hasMore(): boolean {
    return this.#at < this.#view.byteLength;
  }

  byte(): number {
    return this.#view.getUint8(this.#at++);
  }

  number(): number {
    let byte = this.byte();
    if (byte === FLOAT) return this.#view.getFloat64((this.#at += 8) - 8);
    let doubled = byte & 127;
    for (let shift = 7; byte >= 128; shift += 7) {
      byte = this.byte();
      doubled |= (byte & 127) << shift;
    }
    return doubled >>> 1;
  }

  /** Reads bytes as a view of the frame. While the view is in use, the memory of the whole frame can't be freed. */
  data(): Uint8Array {
    const length = this.number();
    this.#at += length;
    return new Uint8Array(this.#frame, this.#at - length, length);
  }

  /**
   * The payloads are views of the frame, unless they are a small part of it. The log keeps them for long, and with them
   * it would keep, for example, the chunks of a snapshot.
   */
  payloads(): Uint8Array[] {
    const count = this.number();
    const bytes = this.number();
    const start = this.#at;
    const isCopied = this.#frame.byteLength > MAX_PINNED_FACTOR * bytes + MAX_PINNED_BYTES;
    const memory = isCopied ? this.#frame.slice(start, start + bytes) : this.#frame;
    const base = isCopied ? start : 0;
    const payloads: Uint8Array[] = [];
    while (payloads.length < count) {
      const length = this.#view.getUint32(this.#at, true);
      payloads.push(new Uint8Array(memory, this.#at + 4 - base, length));
      this.#at += 4 + length;
    }
    return payloads;
  }

  /** Reads what `BatchWriter.run` has written. */
  commands(index: LogIndex, term: Term): Run {
    const bounds: number[] = [];
    for (let left = 2 * this.number(); left > 0; left -= 1)
      bounds.push(this.#view.getUint32((this.#at += 4) - 4, true));
    const buffer = new Uint8Array(this.#frame, this.#at, bounds.at(-1) ?? 0);
    this.#at += buffer.length;
    return Run.within(index, term, "command", buffer, bounds);
  }

  name(): string {
    let name = "";
    for (let left = this.byte(); left > 0; left -= 1) name += String.fromCharCode(this.byte());
    return name;
  }

  text(): string {
    const length = this.number();
    this.#at += length;
    return Buffer.from(this.#frame, this.#at - length, length).toString();
  }
}
