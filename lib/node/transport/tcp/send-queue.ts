import type { Writable } from "node:stream";
import { Queue } from "../../../core/queue.js";
import { emptyFrame, type Frame, FRAME_HEADER_BYTES, FRAME_TYPE } from "./frames.js";

/**
 * Urgent frames may fill the socket's buffer this far beyond `maxSocketBytes`. Without a limit, they would pile up in
 * the buffer of a dead connection.
 */
const URGENT_EXTRA_BYTES = 256 << 10;

/**
 * The approximate memory that a queued frame needs in addition to its bytes. This overhead counts towards the queue's
 * limit. If only the bytes counted, millions of tiny frames could take far more memory than the limit.
 */
const FRAME_COST_BYTES = 128;

/**
 * One write to the socket consists of many buffers. If they are shorter than this on average, they are first copied
 * into one buffer. The copy costs less than a system call with many buffers.
 */
const COPY_BELOW_BYTES = 8 << 10;

/**
 * The frames that wait to be sent on one connection, in two queues. Urgent frames, such as heartbeats, are sent first,
 * and bulk frames, such as appends, never overtake them. Bulk frames are moved to the socket only while the socket's
 * buffer holds less than `maxSocketBytes` and the `SendWindow` is open. Both conditions limit how much bulk data a
 * heartbeat may have to wait behind.
 */
export class SendQueue {
  readonly window = new SendWindow();
  readonly #urgent: FrameQueue;
  readonly #bulk: FrameQueue;

  /** @param maxQueueBytes the maximum size of each of the two queues */
  constructor(
    maxQueueBytes: number,
    private readonly maxSocketBytes: number,
  ) {
    this.#urgent = new FrameQueue(maxQueueBytes);
    this.#bulk = new FrameQueue(maxQueueBytes);
  }

  /** Queues a frame. Returns false if the queue is full and the frame was dropped. */
  push(parts: readonly Uint8Array[], bytes: number, isUrgent: boolean): boolean {
    const queue = isUrgent ? this.#urgent : this.#bulk;
    if (!queue.hasRoomFor(bytes)) return false;
    queue.push({ parts, bytes });
    return true;
  }

  /** Queues all pieces of a bulk message of `bytes` bytes. Returns false if the queue is full and all were dropped. */
  pushPieces(pieces: readonly Frame[], bytes: number): boolean {
    if (!this.#bulk.hasRoomFor(bytes)) return false;
    for (const piece of pieces) this.#bulk.push(piece);
    return true;
  }

  /**
   * Moves as many frames to the socket as the limits allow. Call it again when the socket emits `drain`, and when the
   * peer acknowledges bulk data.
   */
  writeTo(socket: Writable): void {
    const parts: Uint8Array[] = [];
    let bytes = socket.writableLength;
    bytes = this.#urgent.takeInto(parts, bytes, this.maxSocketBytes + URGENT_EXTRA_BYTES);
    while (this.window.isOpen) {
      const before = bytes;
      bytes = this.#bulk.takeInto(parts, bytes, Math.min(this.maxSocketBytes, bytes + this.window.bytesUntilRequest));
      if (!this.window.recordSent(bytes - before)) break;
      parts.push(emptyFrame(FRAME_TYPE.receiptRequest));
      bytes += FRAME_HEADER_BYTES;
    }
    bytes -= socket.writableLength;
    if (parts.length === 0) return;
    if (bytes < parts.length * COPY_BELOW_BYTES) {
      socket.write(parts.length === 1 ? parts[0] : Buffer.concat(parts, bytes));
    } else {
      socket.cork();
      for (const part of parts) socket.write(part);
      socket.uncork();
    }
  }
}

/** Each time it has sent this much bulk data, the sender asks the peer for an acknowledgement, called a receipt. */
export const RECEIPT_BYTES = 128 << 10;
/**
 * The smallest and the largest size of the `SendWindow`, counted in unanswered requests for a receipt. They correspond
 * to 512 KiB (42 ms at 100 Mbit/s) and 16 MiB of data in flight.
 */
const MIN_WINDOW_RECEIPTS = 4;
export const MAX_WINDOW_RECEIPTS = 128;
/** The longest that an urgent frame should have to wait behind bulk data. */
const TARGET_DELAY_MS = 50;
/**
 * The `SendWindow` remembers the shortest round trip. If all round trips have been clearly slower for this long, it
 * forgets that minimum and measures it afresh.
 */
const ROUND_TRIP_EXPIRY_MS = 30_000;

/**
 * Limits the bulk data in flight. The buffers of kernels and proxies hold megabytes, and a heartbeat can't overtake the
 * data in them.
 *
 * A fixed limit would be too large for a low-bandwidth link, or too small for a high-latency link. Instead, the limit
 * is the amount of data that the peer has acknowledged recently. "Recently" means within the minimum round-trip time
 * plus `TARGET_DELAY_MS`: with a 10 ms round trip, the last 60 ms.
 *
 * In this example, the peer acknowledges a full window every 10 ms, or six windows in 60 ms, so the window grows. Once
 * the link is saturated, data waits in buffers and round trips get longer. The window stops growing when a round trip
 * takes 60 ms, that is, when data waits for about `TARGET_DELAY_MS`.
 *
 * The minimum round-trip time can expire (`ROUND_TRIP_EXPIRY_MS`). Before it is measured afresh, the link is drained:
 * the sender waits for all outstanding receipts and restarts with the smallest window. Without draining, the
 * measurement would include queueing delay, and each new measurement would inflate the window further.
 */
class SendWindow {
  bytesUntilRequest = RECEIPT_BYTES;
  /** When each outstanding receipt was requested, oldest first. */
  readonly #requestedAt: number[] = [];
  /** The times of the latest receipts, oldest first. */
  readonly #receivedAt: number[] = [];
  #shortestRoundTripMs = Infinity;
  #expiresAt = Infinity;

  get awaitsReceipt(): boolean {
    return this.#requestedAt.length > 0;
  }

  /** True if more bulk data may be sent. */
  get isOpen(): boolean {
    const unanswered = this.#requestedAt.length;
    if (this.#hasExpired) return false;
    if (unanswered < MIN_WINDOW_RECEIPTS) return true;
    const since = performance.now() - this.#shortestRoundTripMs - TARGET_DELAY_MS;
    return (this.#receivedAt.at(-1 - unanswered) ?? -Infinity) > since; // recent receipts outnumber open requests
  }

  /** Records that `bytes` of bulk data were sent. Returns true if the caller must request a receipt now. */
  recordSent(bytes: number): boolean {
    this.bytesUntilRequest -= bytes;
    if (this.bytesUntilRequest > 0) return false;
    this.bytesUntilRequest = RECEIPT_BYTES;
    this.#requestedAt.push(performance.now());
    return true;
  }

  /** Records that a receipt has arrived. Returns false if no receipt was requested. */
  recordReceipt(): boolean {
    const requestedAt = this.#requestedAt.shift();
    if (requestedAt === undefined) return false;
    const now = performance.now();
    const roundTripMs = now - requestedAt;
    if (roundTripMs < this.#shortestRoundTripMs + TARGET_DELAY_MS / 2) this.#expiresAt = now + ROUND_TRIP_EXPIRY_MS;
    this.#shortestRoundTripMs = Math.min(this.#shortestRoundTripMs, roundTripMs);
    if (this.#receivedAt.push(now) > MAX_WINDOW_RECEIPTS) this.#receivedAt.shift();
    if (this.#hasExpired && !this.awaitsReceipt) {
      this.#shortestRoundTripMs = Infinity;
      this.#receivedAt.length = 0;
    }
    return true;
  }

  get #hasExpired(): boolean {
    return (this.#receivedAt.at(-1) ?? -Infinity) > this.#expiresAt;
  }
}

/** A bounded first-in, first-out queue. */
class FrameQueue {
  readonly #frames = new Queue<Frame>();
  #bytes = 0;

  constructor(private readonly maxBytes: number) {}

  /** An empty queue has room for a message of any size. */
  hasRoomFor(bytes: number): boolean {
    return this.#bytes === 0 || this.#bytes + bytes <= this.maxBytes;
  }

  push(frame: Frame): void {
    this.#frames.push(frame);
    this.#bytes += frame.bytes + FRAME_COST_BYTES;
  }

  /**
   * Moves frames to `parts` while `bytes` is below `maxBytes`. `bytes` counts the bytes in the socket and in `parts`.
   * Returns the new count.
   */
  takeInto(parts: Uint8Array[], bytes: number, maxBytes: number): number {
    while (bytes < maxBytes) {
      const frame = this.#frames.shift();
      if (frame === undefined) break;
      this.#bytes -= frame.bytes + FRAME_COST_BYTES;
      bytes += frame.bytes;
      for (const part of frame.parts) parts.push(part);
    }
    return bytes;
  }
}
