import type { Socket } from "node:net";
import type { Writable } from "node:stream";
import type { NodeId } from "../../core/entry.js";
import type { PeerMessage } from "../../ports.js";
import { decodeMessage } from "../wire.js";
import type { TransportContext } from "./connections.js";
import { emptyFrame, FRAME_TYPE, FrameReader } from "./frames.js";

/** The memory that each connection may use for an incomplete frame without asking `mayHoldMore`. */
const MAX_HELD_BYTES = 64 << 10;

interface LinkOptions {
  /** Called once, when the connection has closed. */
  readonly onClosed: (error: string) => void;
  /** True if the link may hold more than 64 KiB of an incomplete frame. */
  readonly mayHoldMore: () => boolean;
}

/** An established connection. Sends and receives frames, and sends pings to detect that the peer is unreachable. */
export class Link {
  readonly #reader: FrameReader;
  #silentIntervals = 0;
  #error = "";
  #isOpen = true;
  /**
   * Ends the running `probe()`; null if no probe runs. Called with true when data arrives, with false when the link
   * closes.
   */
  #probe: ((isAlive: boolean) => void) | null = null;

  constructor(
    private readonly context: TransportContext,
    readonly peer: NodeId,
    private readonly socket: Socket,
    readonly queue: SendQueue,
    private readonly options: LinkOptions,
  ) {
    this.#reader = new FrameReader(context.settings.maxFrameBytes);
  }

  /** The memory that an incomplete frame takes. */
  get heldBytes(): number {
    return this.#reader.heldBytes;
  }

  /** Starts to read. `rest` holds the bytes that have arrived after the greeting. */
  open(rest: Buffer): void {
    this.socket
      .on("data", (chunk) => this.#receive(chunk))
      .on("drain", () => this.flush())
      .on("error", (error) => (this.#error ||= error.message))
      .on("end", () => {
        if (this.#reader.isMidFrame) this.#reject("connection ended inside a frame");
      })
      .on("close", () => {
        this.#isOpen = false;
        this.options.onClosed(this.#error === "" ? "closed by the peer" : this.#error);
        this.#probe?.(false);
      });
    if (rest.length > 0) this.#receive(rest);
    this.flush();
  }

  /** Moves frames from the queue to the socket. */
  flush(): void {
    if (this.#isOpen && !this.socket.writableEnded) this.queue.writeTo(this.socket);
  }

  /**
   * Sends a ping. Closes the link if nothing has arrived for `maxSilentIntervals` ping intervals. Silence is counted in
   * intervals, not in milliseconds. So a stall of this process, during which nothing can arrive, counts as only one
   * interval.
   */
  ping(): void {
    this.#silentIntervals += 1;
    if (this.#silentIntervals > this.context.settings.maxSilentIntervals)
      return this.destroy("the peer has stopped answering");
    this.#sendEmpty(FRAME_TYPE.ping);
  }

  get isProbed(): boolean {
    return this.#probe !== null;
  }

  /**
   * Pings the peer to check if it is alive. Calls `callback` once: with true when data arrives after the ping, or with
   * false when the link closes or `timeoutMs` has passed. Only one probe may run at a time.
   */
  probe(timeoutMs: number, callback: (isAlive: boolean) => void): void {
    let isAsked = false;
    // Data that arrived before the ping proves nothing. `setImmediate` lets the socket read this data first.
    const ask = setImmediate(() => {
      isAsked = true;
      this.#sendEmpty(FRAME_TYPE.ping);
    });
    const probe = (isAlive: boolean): void => {
      if (this.#probe !== probe || (isAlive && !isAsked)) return;
      clearTimeout(timer);
      clearImmediate(ask);
      this.#probe = null;
      callback(isAlive);
    };
    this.#probe = probe;
    // After a stall of this process, an answer may have arrived but not been read. `setImmediate` lets the socket read
    // the answer before the probe fails.
    const timer = setTimeout(() => setImmediate(probe, false), timeoutMs);
  }

  /** Closes the socket at once. */
  destroy(reason: string): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.#error ||= reason;
    this.socket.destroy();
  }

  /** Closes the socket once its buffered data is sent, then resolves. */
  end(reason: string): Promise<void> {
    this.flush();
    this.#error ||= reason;
    this.socket.destroySoon();
    return new Promise((resolve) => (this.socket.closed ? resolve() : this.socket.once("close", () => resolve())));
  }

  #receive(chunk: Buffer): void {
    this.#silentIntervals = 0;
    this.#probe?.(true);
    const reader = this.#reader;
    reader.push(chunk);
    // A subscriber that gets a message may close the link.
    while (this.#isOpen) {
      let message: PeerMessage | null = null;
      try {
        if (!reader.next()) break;
        if (reader.type === FRAME_TYPE.message)
          message = decodeMessage(this.context.packer, reader.body, reader.isOwned);
      } catch (error) {
        return this.#reject(error instanceof Error ? error.message : String(error));
      }
      if (message !== null) this.context.messages.next({ from: this.peer, message });
      else if (reader.type === FRAME_TYPE.ping) this.#pong();
    }
    if (reader.heldBytes > MAX_HELD_BYTES && !this.options.mayHoldMore())
      this.#reject("too many bytes of incomplete frames from nodes that are not peers");
  }

  /**
   * Answers a ping. If the socket is still sending other data, no pong is needed, because this data also shows that
   * this node is alive. Without this rule, pongs would pile up for a peer that never reads.
   */
  #pong(): void {
    if (this.socket.writableLength === 0) this.#sendEmpty(FRAME_TYPE.pong);
  }

  #reject(reason: string): void {
    if (!this.#isOpen) return;
    const short = reason.slice(0, 200); // the error may quote the peer's data
    this.destroy(`refused: ${short}`);
    this.context.rejections.next({ from: this.peer, reason: short });
  }

  #sendEmpty(type: number): void {
    const frame = emptyFrame(type);
    this.queue.push([frame], frame.length, true);
    this.flush();
  }
}

/**
 * Urgent frames may fill the socket's buffer this far beyond `maxSocketBytes`. Without a limit, they would pile up in
 * the buffer of a dead connection.
 */
const URGENT_EXTRA_BYTES = 256 << 10;

/**
 * The approximate memory that a queued frame needs in addition to its bytes. The queue counts this overhead, because
 * millions of tiny frames would otherwise take far more memory than the queue's limit.
 */
const FRAME_COST_BYTES = 128;

/**
 * If the parts of a write are shorter than this on average, they are copied into one buffer. The copy costs less than a
 * system call with many buffers.
 */
const COPY_BELOW_BYTES = 8 << 10;

/**
 * The frames that wait to be sent on one connection, in two queues. Urgent frames are sent first. Bulk frames are moved
 * to the socket only while it buffers less than `maxSocketBytes`, so that a heartbeat does not wait behind the whole
 * bulk queue.
 */
export class SendQueue {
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
    return (isUrgent ? this.#urgent : this.#bulk).push({ parts, bytes });
  }

  /** Moves frames to the socket until its buffer is full. Must be called again when the socket emits `drain`. */
  writeTo(socket: Writable): void {
    const parts: Uint8Array[] = [];
    let bytes = socket.writableLength;
    bytes = this.#urgent.takeInto(parts, bytes, this.maxSocketBytes + URGENT_EXTRA_BYTES);
    bytes = this.#bulk.takeInto(parts, bytes, this.maxSocketBytes);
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

interface Frame {
  readonly parts: readonly Uint8Array[];
  readonly bytes: number;
}

const TAKEN: Frame = Object.freeze({ parts: Object.freeze([]), bytes: 0 });

/** A bounded first-in, first-out queue. */
class FrameQueue {
  readonly #frames: Frame[] = [];
  /** The position of the oldest frame in `#frames`. */
  #next = 0;
  #bytes = 0;

  constructor(private readonly maxBytes: number) {}

  /** Returns false if the queue is full. An empty queue accepts a frame of any size. */
  push(frame: Frame): boolean {
    if (this.#bytes > 0 && this.#bytes + frame.bytes > this.maxBytes) return false;
    this.#frames.push(frame);
    this.#bytes += frame.bytes + FRAME_COST_BYTES;
    return true;
  }

  /**
   * Moves frames to `parts` while `bytes` is below `maxBytes`. `bytes` counts the bytes in the socket and in `parts`.
   * Returns the new count.
   */
  takeInto(parts: Uint8Array[], bytes: number, maxBytes: number): number {
    while (bytes < maxBytes) {
      const frame = this.#frames[this.#next];
      if (frame === undefined) break;
      this.#frames[this.#next] = TAKEN; // frees the memory of the frame
      this.#next += 1;
      this.#bytes -= frame.bytes + FRAME_COST_BYTES;
      bytes += frame.bytes;
      for (const part of frame.parts) parts.push(part);
    }
    if (this.#next === this.#frames.length || this.#next > 1024) {
      this.#frames.splice(0, this.#next);
      this.#next = 0;
    }
    return bytes;
  }
}
