import { CommandTooLargeError } from "../errors.js";

/** Small results share buffers of this size. Allocating a buffer for each result is eight times slower. */
const POOL_BYTES = 8 << 10;
/** The buffer for large results is kept for the next one, unless it has grown beyond this size. */
const MAX_KEPT_BYTES = 256 << 10;

/** A buffer with its views, because reading `bytes.buffer` or creating a view takes as long as encoding a field. */
class Memory {
  readonly buffer: ArrayBuffer;
  readonly bytes: Uint8Array;
  readonly view: DataView;
  /** The bytes before this position belong to finished results. */
  taken = 0;

  constructor(size: number) {
    this.buffer = new ArrayBuffer(size);
    this.bytes = new Uint8Array(this.buffer);
    this.view = new DataView(this.buffer);
  }
}

/**
 * The memory that an encoder writes into. A small result is written straight into a pool, and never copied. A result
 * that outgrows the pool moves to a working buffer, and is copied from there into a buffer of its exact size.
 */
export class Output {
  /** The position of the next byte in `memory`. `reserve` may change both. */
  at = 0;
  memory = new Memory(0);
  #pool = this.memory;
  #working = new Memory(0);
  #maxBytes = Infinity;

  /** The length of the current result so far. */
  get length(): number {
    return this.at - this.memory.taken;
  }

  /**
   * Begins a result, and drops an unfinished one.
   * @param maxBytes see `reserve`.
   */
  begin(maxBytes: number): void {
    this.#maxBytes = maxBytes;
    this.memory = this.#pool;
    this.at = this.#pool.taken;
  }

  /**
   * Makes room for `bytes` more bytes.
   * @param certain how many of these bytes will certainly be written.
   * @throws {CommandTooLargeError} if a large result would exceed `maxBytes`. This only bounds the memory: the caller
   * checks the exact length of the result.
   */
  reserve(bytes: number, certain = 0): void {
    if (this.at + bytes > this.memory.bytes.length) this.#move(bytes, certain);
  }

  byte(byte: number): void {
    this.memory.bytes[this.at++] = byte;
  }

  /** Ends the current result, and begins the next. */
  take(): Uint8Array {
    const { memory, length } = this;
    const isPooled = memory === this.#pool;
    const result = isPooled ? new Uint8Array(memory.buffer, memory.taken, length) : memory.bytes.slice(0, length);
    if (isPooled) memory.taken = this.at;
    else this.begin(this.#maxBytes);
    return result;
  }

  #move(bytes: number, certain: number): void {
    const { memory, length } = this;
    if (length + certain > Math.max(this.#maxBytes, MAX_KEPT_BYTES))
      throw new CommandTooLargeError(length + certain, this.#maxBytes, false);
    if (length + bytes <= POOL_BYTES / 2) this.memory = this.#pool = new Memory(POOL_BYTES);
    else if (length + bytes <= this.#working.bytes.length) this.memory = this.#working;
    else {
      this.memory = new Memory(2 * length + bytes);
      if (this.memory.bytes.length <= MAX_KEPT_BYTES) this.#working = this.memory;
    }
    if (length > 0) this.memory.bytes.set(memory.bytes.subarray(memory.taken, this.at));
    this.at = length;
  }
}
