import { crc32 } from "node:zlib";

/**
 * After the handshake (greeting.ts), a connection carries frames:
 *
 * ```
 * checksum │ length │ complement of the length │ type │ body
 * 4 B      │ 4 B    │ 4 B                      │ 1 B  │ `length` bytes
 * ```
 *
 * The checksum is the CRC-32 of all bytes after it. The checksum of TCP is not enough: it has only 16 bits, and a
 * faulty network card can damage a packet after TCP has checked it. A damaged command would make the replicas differ.
 *
 * The checksum can be verified only once the whole frame has arrived, so a damaged length could leave the reader
 * waiting for bytes that never come. The bitwise complement lets the reader verify the length at once.
 */
export const FRAME_HEADER_BYTES = 13;

/** The checksum covers all bytes from this offset on. */
const CHECKED_FROM = 4;
export const LENGTH_AT = 4;
const COMPLEMENT_AT = 8;
export const TYPE_AT = 12;

/**
 * A long message, such as a large append, is split into `piece` frames and one `lastPiece`, so that heartbeats and
 * other urgent frames can be sent in between. Only messages and pieces have a body. A `pong` answers a `ping`, and a
 * `receipt` answers a `receiptRequest` (for flow control, see send-queue.ts).
 */
export const FRAME_TYPE = Object.freeze({
  message: 0,
  ping: 1,
  pong: 2,
  receiptRequest: 3,
  receipt: 4,
  piece: 5,
  lastPiece: 6,
});

/** The length of the body of every `piece`. A `lastPiece` may be shorter. */
export const PIECE_BYTES = 64 << 10;

export interface Frame {
  readonly parts: readonly Uint8Array[];
  readonly bytes: number;
}

/**
 * Writes the header of a frame. The first part must begin with `FRAME_HEADER_BYTES` unused bytes for the header.
 * `bytes` is the length of the whole frame.
 */
export function sealFrame(parts: readonly Uint8Array[], bytes: number, type: number): void {
  const first = parts[0] as Uint8Array; // a frame has at least one part
  const length = bytes - FRAME_HEADER_BYTES;
  writeUint32(first, LENGTH_AT, length);
  writeUint32(first, COMPLEMENT_AT, ~length);
  first[TYPE_AT] = type;
  let sum = checksum(new Uint8Array(first.buffer, first.byteOffset + CHECKED_FROM, first.length - CHECKED_FROM), 0);
  for (let at = 1; at < parts.length; at += 1) sum = checksum(parts[at] as Uint8Array, sum); // at < parts.length
  writeUint32(first, 0, sum);
}

/**
 * Adds `bytes` to a running checksum. An empty array is skipped, because `crc32` may reset the checksum if it gets no
 * bytes.
 */
function checksum(bytes: Uint8Array, before: number): number {
  return bytes.length === 0 ? before : crc32(bytes, before);
}

/**
 * Splits a message into frames that are ready to send, without copying its data. Skips the first `FRAME_HEADER_BYTES`
 * of `parts[0]`, which the encoder reserved for a header.
 */
export function splitIntoPieces(parts: readonly Uint8Array[]): Frame[] {
  const pieces: Frame[] = [];
  let body: Uint8Array[] = [];
  let length = 0;
  const seal = (type: number): void => {
    const piece = { parts: [Buffer.allocUnsafe(FRAME_HEADER_BYTES), ...body], bytes: FRAME_HEADER_BYTES + length };
    sealFrame(piece.parts, piece.bytes, type);
    pieces.push(piece);
    body = [];
    length = 0;
  };
  for (const [place, part] of parts.entries()) {
    let at = place === 0 ? FRAME_HEADER_BYTES : 0;
    while (at < part.length) {
      if (length === PIECE_BYTES) seal(FRAME_TYPE.piece);
      const taken = part.subarray(at, at + PIECE_BYTES - length);
      body.push(taken);
      length += taken.length;
      at += taken.length;
    }
  }
  seal(FRAME_TYPE.lastPiece);
  return pieces;
}

/** A frame without a body. */
export function emptyFrame(type: number): Uint8Array {
  const frame = new Uint8Array(FRAME_HEADER_BYTES);
  sealFrame([frame], frame.length, type);
  return frame;
}

function readUint32(source: Uint8Array, at: number): number {
  let value = 0;
  for (const end = at + 4; at < end; at += 1) value = value * 256 + (source[at] as number);
  return value;
}

function writeUint32(target: Uint8Array, at: number, value: number): void {
  target[at] = value >>> 24;
  target[at + 1] = value >>> 16;
  target[at + 2] = value >>> 8;
  target[at + 3] = value;
}

/** The initial size of the buffer for an incomplete frame. The buffer grows as bytes arrive. */
const FIRST_ALLOCATION_BYTES = 64 << 10;

const NOTHING: Uint8Array = new Uint8Array(0);

function uninitialized(length: number): Uint8Array {
  return new Uint8Array(Buffer.allocUnsafeSlow(length).buffer);
}

/**
 * Splits a stream of chunks into frames. Allocates memory for the bytes that have arrived, not for the length that a
 * header claims. `next` verifies the checksum before it returns true. The pieces of a message are joined and
 * returned as one `message` frame.
 *
 * @example
 * reader.push(chunk);
 * while (reader.next()) use(reader.type, reader.body);
 */
export class FrameReader {
  /** Type and body of the current frame. */
  type = 0;
  body: Uint8Array = NOTHING;
  /** True if `body` has memory of its own, false if it is a view of a chunk. */
  isOwned = false;

  #chunk: Uint8Array = NOTHING;
  #at = 0;
  /** Checksum and length in the header of the current frame. */
  #checksum = 0;
  #length = 0;
  /**
   * For a body that arrives in several chunks: the buffer, the number of bytes that have arrived, and the checksum so
   * far.
   */
  #partial: Uint8Array | null = null;
  #filled = 0;
  #sum = 0;
  /** The pieces of a long message that have arrived so far. */
  #pieces: Uint8Array[] = [];

  constructor(private readonly maxFrameBytes: number) {}

  /** True if a frame, or a message in pieces, has arrived only in part. */
  get isMidFrame(): boolean {
    return this.#partial !== null || this.#pieces.length > 0 || this.#at < this.#chunk.length;
  }

  /** The memory held for partly received messages. At most max(64 KiB, 2 × the bytes received so far). */
  get heldBytes(): number {
    return this.#pieces.length * PIECE_BYTES + (this.#partial?.length ?? 0) + this.#chunk.length - this.#at;
  }

  /** Adds the next chunk. Before this call, `next` must have returned false for the previous chunk. */
  push(chunk: Uint8Array): void {
    const rest = this.#chunk.length - this.#at;
    if (rest > 0) {
      const joined = new Uint8Array(rest + chunk.length); // the rest is shorter than a header
      joined.set(this.#chunk.subarray(this.#at));
      joined.set(chunk, rest);
      this.#chunk = joined;
    } else {
      this.#chunk = chunk;
    }
    this.#at = 0;
  }

  /**
   * Moves to the next complete frame. Returns false if more bytes must arrive first.
   * @throws {Error} when the frame is damaged, too long or of an unknown type. The caller must not call `next` again.
   */
  next(): boolean {
    while (this.#nextFrame()) {
      if (this.type < FRAME_TYPE.piece || this.#addPiece()) return true;
    }
    return false;
  }

  /**
   * Stores the current frame, which is a piece. If it is the last piece, joins all pieces into `body` and returns true.
   */
  #addPiece(): boolean {
    // The size limit of a frame also applies to the total size of a message's pieces.
    const bytes = this.#pieces.length * PIECE_BYTES + this.#length;
    if (bytes > this.maxFrameBytes) throw new Error(`pieces of ${bytes} bytes; at most ${this.maxFrameBytes}`);
    if (this.type === FRAME_TYPE.piece) {
      if (this.#length !== PIECE_BYTES) throw new Error(`piece of ${this.#length} bytes; expected ${PIECE_BYTES}`);
      this.#pieces.push(this.isOwned ? this.body : new Uint8Array(this.body));
      return false;
    }
    const joined = Buffer.concat([...this.#pieces, this.body], bytes);
    this.#pieces = [];
    this.type = FRAME_TYPE.message;
    this.body = new Uint8Array(joined.buffer, joined.byteOffset, bytes);
    this.isOwned = true;
    return true;
  }

  #nextFrame(): boolean {
    if (this.#partial === null) {
      const available = this.#chunk.length - this.#at - FRAME_HEADER_BYTES;
      if (available < 0) {
        // The header is incomplete. Copy the remaining bytes, so that the chunk can be freed. (`slice` would not copy a
        // `Buffer`.)
        this.#chunk = this.#at === this.#chunk.length ? NOTHING : new Uint8Array(this.#chunk.subarray(this.#at));
        this.#at = 0;
        return false;
      }
      this.#readHeader();
      const checked = this.#at + CHECKED_FROM;
      this.#at += FRAME_HEADER_BYTES;
      if (available >= this.#length) {
        const start = this.#at;
        this.#at += this.#length;
        this.#check(checksum(this.#view(checked, this.#at), 0));
        this.body = this.#view(start, this.#at);
        this.isOwned = false;
        return true;
      }
      this.#sum = checksum(this.#view(checked, this.#at), 0);
      this.#partial = uninitialized(Math.min(this.#length, FIRST_ALLOCATION_BYTES));
      this.#filled = 0;
    }
    return this.#fill(this.#partial);
  }

  #readHeader(): void {
    const chunk = this.#chunk;
    this.#checksum = readUint32(chunk, this.#at);
    this.#length = readUint32(chunk, this.#at + LENGTH_AT);
    this.type = chunk[this.#at + TYPE_AT] as number;
    if ((this.#length ^ readUint32(chunk, this.#at + COMPLEMENT_AT)) !== -1)
      throw new Error("damaged on the way: the checksum of a frame header does not match");
    if (this.#length > this.maxFrameBytes)
      throw new Error(`frame of ${this.#length} bytes; at most ${this.maxFrameBytes}`);
  }

  /** Verifies the checksum and the type of a complete frame. */
  #check(sum: number): void {
    if (sum !== this.#checksum)
      throw new Error(`damaged on the way: the checksum of a frame of ${this.#length} bytes does not match`);
    if (this.type > FRAME_TYPE.lastPiece) throw new Error(`frame of unknown type ${this.type}`);
    if (this.type !== FRAME_TYPE.message && this.type < FRAME_TYPE.piece && this.#length > 0)
      throw new Error(`${this.type <= FRAME_TYPE.pong ? "ping" : "receipt"} with a body`);
  }

  #fill(partial: Uint8Array): boolean {
    const fresh = this.#view(this.#at, Math.min(this.#at + this.#length - this.#filled, this.#chunk.length));
    const filled = this.#filled + fresh.length;
    if (filled > partial.length) {
      const grown = uninitialized(Math.min(this.#length, Math.max(filled, 2 * partial.length)));
      grown.set(partial.subarray(0, this.#filled));
      partial = grown;
    }
    partial.set(fresh, this.#filled);
    this.#sum = checksum(fresh, this.#sum);
    this.#at += fresh.length;
    this.#filled = filled;
    if (this.#at === this.#chunk.length) {
      this.#chunk = NOTHING;
      this.#at = 0;
    }
    if (filled < this.#length) {
      this.#partial = partial;
      return false;
    }
    this.#partial = null;
    this.#check(this.#sum);
    this.body = partial;
    this.isOwned = true;
    return true;
  }

  /** Returns a view of a part of the chunk, as a plain `Uint8Array` and not as a `Buffer`. */
  #view(from: number, to: number): Uint8Array {
    return new Uint8Array(this.#chunk.buffer, this.#chunk.byteOffset + from, to - from);
  }
}
