/** Whole numbers are doubled before they are packed, so their first byte is even. This one marks any other number. */
const FLOAT = 1;
const MAX_WHOLE = 2 ** 48;

const FIRST_BYTES = 64 << 10;

/** A buffer that has grown beyond this size is replaced by a small one after its frame is sent. */
const MAX_KEPT_BYTES = 8 << 20;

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
    if (!(Number.isSafeInteger(value) && value >= 0 && value < MAX_WHOLE)) {
      buffer[this.#at] = FLOAT;
      this.#view.setFloat64(this.#at + 1, value);
      this.#at += 9;
      return;
    }
    let rest = value * 2;
    for (; rest >= 128; rest = Math.floor(rest / 128)) buffer[this.#at++] = 128 + (rest % 128);
    buffer[this.#at++] = rest;
  }

  data(bytes: Uint8Array): void {
    this.number(bytes.length);
    this.#reserve(bytes.length);
    this.#buffer.set(bytes, this.#at);
    this.#at += bytes.length;
  }

  text(text: string): void {
    const length = Buffer.byteLength(text);
    this.number(length);
    this.#reserve(length);
    this.#at += this.#buffer.write(text, this.#at, "utf8");
  }

  /** Returns the current frame and begins the next one. */
  takeFrame(): ArrayBuffer {
    const frame = this.#buffer.buffer.slice(0, this.#at);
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
  readonly #buffer: Buffer;
  readonly #view: DataView;
  #at = 0;

  /** @param start the length of the head, which the reader skips. */
  constructor(frame: ArrayBuffer, start = 0) {
    this.#at = start;
    this.#buffer = Buffer.from(frame);
    this.#view = new DataView(frame);
  }

  get hasMore(): boolean {
    return this.#at < this.#buffer.length;
  }

  byte(): number {
    return this.#view.getUint8(this.#at++);
  }

  number(): number {
    let byte = this.byte();
    if (byte === FLOAT) return this.#view.getFloat64((this.#at += 8) - 8);
    let doubled = byte % 128;
    for (let scale = 128; byte >= 128; scale *= 128) {
      byte = this.byte();
      doubled += (byte % 128) * scale;
    }
    return doubled / 2;
  }

  /** Reads bytes as a view of the frame. While the view is in use, the memory of the whole frame can't be freed. */
  data(): Uint8Array {
    const length = this.number();
    this.#at += length;
    return new Uint8Array(this.#buffer.buffer, this.#at - length, length);
  }

  text(): string {
    const length = this.number();
    this.#at += length;
    return this.#buffer.toString("utf8", this.#at - length, this.#at);
  }
}
