import { deserialize, serialize } from "node:v8";
import type { RaftEventBody } from "../core/events.js";
import { Queue } from "../core/queue.js";
import type { ApplyRun, Message } from "./messages.js";

/** The methods of `Worker`, `parentPort` and `MessagePort` that a channel uses. */
export interface FramePort {
  postMessage(frame: ArrayBuffer, transfer: readonly ArrayBuffer[]): void;
  on(event: "message", listener: (frame: ArrayBuffer) => void): unknown;
}

/**
 * Each frame (a batch of messages) acknowledges the bytes that its sender has received. Once a thread has this many
 * bytes to acknowledge, it sends a frame even if it has no message to send.
 */
const ACKNOWLEDGE_BYTES = 64 << 10;

/**
 * A frame that reaches this length is sent at once, so that the other thread can read it while this thread fills the
 * next frame.
 */
const FRAME_BYTES = 64 << 10;
/**
 * A message from `postLazily` waits at most this long for other messages, so that they share a frame. Sending a frame
 * costs as much as packing a hundred messages.
 */
const LAZY_MS = 2;
/**
 * The length of a frame's header. The header is an acknowledgement: each thread reports how many bytes it has received
 * since it sent its previous frame.
 */
const HEAD_BYTES = 8;

/**
 * Carries messages between two threads, in order. Messages travel in batches, called frames. All messages that are
 * posted during one task of the event loop share a frame, unless they exceed `FRAME_BYTES`. Each side acknowledges the
 * bytes that it has handled, which tells the sender how far behind the receiver is.
 */
export class Channel<In extends Message, Out extends Message> {
  #sentBytes = 0;
  #acknowledgedBytes = 0;
  /** Bytes that this side has received and not acknowledged yet. */
  #unacknowledgedBytes = 0;
  #isScheduled = false;
  /** The timer that flushes messages from `postLazily`; null if no such timer is running. */
  #lazyTimer: NodeJS.Timeout | null = null;
  #isClosed = false;
  readonly #writer = new BatchWriter();

  constructor(
    private readonly port: FramePort,
    onMessage: (message: In) => void,
  ) {
    this.#begin();
    port.on("message", (frame) => {
      const reader = new BatchReader(frame);
      this.#acknowledgedBytes += reader.number();
      while (reader.hasMore) onMessage(unpack(reader) as In);
      this.#unacknowledgedBytes += frame.byteLength;
      if (this.#unacknowledgedBytes >= ACKNOWLEDGE_BYTES) this.#schedule();
    });
  }

  /**
   * The number of bytes posted but not yet acknowledged. Up to 64 KiB of them may already have been handled, because
   * the receiver delays its acknowledgements.
   */
  get backlogBytes(): number {
    return this.#sentBytes - this.#acknowledgedBytes + this.#writer.bytes - HEAD_BYTES;
  }

  post(message: Out): void {
    if (this.#isClosed) return;
    pack(this.#writer, message);
    if (this.#writer.bytes >= FRAME_BYTES) this.#send();
    else this.#schedule();
  }

  /** Posts a message that may wait up to 2 ms for other messages. All messages stay in order. */
  postLazily(message: Out): void {
    if (this.#isClosed) return;
    pack(this.#writer, message);
    if (this.#writer.bytes >= FRAME_BYTES) this.#send();
    else if (!this.#isScheduled) this.#lazyTimer ??= setTimeout(this.#flush, LAZY_MS);
  }

  /** Sends the messages from `postLazily` after the current task, instead of waiting for their timer. */
  hurry(): void {
    this.#schedule();
  }

  /** Closes the channel: later messages are ignored. */
  close(): void {
    this.#isClosed = true;
  }

  /** Sends the frame after the current task and its microtasks. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(this.#flush);
  }

  readonly #flush = (): void => {
    this.#isScheduled = false;
    if (this.#writer.bytes > HEAD_BYTES || this.#unacknowledgedBytes >= ACKNOWLEDGE_BYTES) this.#send();
  };

  #send(): void {
    if (this.#isClosed) return;
    if (this.#lazyTimer !== null) clearTimeout(this.#lazyTimer);
    this.#lazyTimer = null;
    const frame = this.#writer.takeFrame();
    new DataView(frame).setFloat64(0, this.#unacknowledgedBytes);
    this.#unacknowledgedBytes = 0;
    this.#sentBytes += frame.byteLength;
    this.port.postMessage(frame, [frame]);
    this.#begin();
  }

  /** Begins a frame with room for the acknowledgement. */
  #begin(): void {
    this.#writer.number(0);
  }
}

/** `pacedPort` yields to the event loop each time it has delivered this many bytes. */
const PACE_BYTES = 2 * FRAME_BYTES;

/**
 * Wraps the port of the node's thread, so that timers and I/O can run during a burst of frames. An unwrapped port
 * delivers all waiting frames without a pause, so a burst of 100,000 proposals would delay heartbeats by about a
 * second. The queue of frames needs no limit of its own, because the application's thread limits its pending calls.
 */
export function pacedPort(port: FramePort): FramePort {
  return {
    postMessage: (frame, transfer) => port.postMessage(frame, transfer),
    on(event, listener) {
      const waiting = new Queue<ArrayBuffer>();
      let deliveredBytes = 0;
      const deliver = (): void => {
        while (deliveredBytes < PACE_BYTES && waiting.length > 0) {
          const frame = waiting.shift() as ArrayBuffer;
          deliveredBytes += frame.byteLength;
          if (deliveredBytes >= PACE_BYTES) setImmediate(resume);
          listener(frame);
        }
      };
      const resume = (): void => {
        deliveredBytes = 0;
        deliver();
      };
      port.on(event, (frame) => {
        waiting.push(frame);
        deliver();
      });
    },
  };
}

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

  number(value: number): void {
    this.#reserve(8);
    this.#view.setFloat64(this.#at, value);
    this.#at += 8;
  }

  data(bytes: Uint8Array): void {
    this.#reserve(8 + bytes.length);
    this.#view.setFloat64(this.#at, bytes.length);
    this.#buffer.set(bytes, this.#at + 8);
    this.#at += 8 + bytes.length;
  }

  text(text: string): void {
    this.#reserve(8 + text.length * 3);
    const written = this.#buffer.write(text, this.#at + 8, "utf8");
    this.#view.setFloat64(this.#at, written);
    this.#at += 8 + written;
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

  constructor(frame: ArrayBuffer) {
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
    this.#at += 8;
    return this.#view.getFloat64(this.#at - 8);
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

const ENTRY_KINDS = ["command", "noop", "configuration"] as const;
const CONSISTENCIES = ["linearizable", "lease", "stale"] as const;

/**
 * The kinds of packed messages. Frequent messages are packed field by field. All others have the kind `other` and are
 * packed with V8's `serialize`.
 */
const KIND = {
  other: 0,
  propose: 1,
  read: 2,
  applied: 3,
  chunk: 4,
  events: 5,
  readable: 6,
  apply: 7,
  entries: 8,
  /** A W3C `traceparent` string, followed by the proposal that it traces. */
  traced: 9,
  abort: 10,
} as const;

export function pack(writer: BatchWriter, message: Message): void {
  switch (message.type) {
    case "propose":
      if (typeof message.traceparent === "string") {
        writer.byte(KIND.traced);
        writer.text(message.traceparent);
      }
      begin(writer, KIND.propose, message.id, message.timeoutMs);
      writer.byte(message.isAbortable ? 1 : 0);
      return writer.data(message.payload);
    case "read":
      begin(writer, KIND.read, message.id, message.timeoutMs, message.maxStalenessMs);
      writer.byte(message.isAbortable ? 1 : 0);
      return writer.byte(CONSISTENCIES.indexOf(message.consistency));
    case "abort":
      return begin(writer, KIND.abort, message.id);
    case "applied":
      return begin(writer, KIND.applied, message.count, message.blockedMs);
    case "chunk":
      begin(writer, KIND.chunk, message.stream);
      return writer.data(message.data);
    case "events": {
      const text = JSON.stringify(message.events); // events are JSON-safe, and JSON is faster than `serialize`
      begin(writer, KIND.events, message.at, message.wallTime);
      return writer.text(text);
    }
    case "readable":
      return begin(writer, KIND.readable, message.id, message.freshAt);
    case "apply":
      begin(writer, KIND.apply, message.runs.length);
      for (const run of message.runs) packRun(writer, run);
      return;
    case "entries":
      begin(writer, KIND.entries, message.entries.length);
      for (const { kind, index, term, payload } of message.entries) {
        begin(writer, ENTRY_KINDS.indexOf(kind), index, term);
        writer.data(payload);
      }
      return;
    default: {
      const cloned = serialize(message); // `serialize` may throw, so it runs before anything is written
      writer.byte(KIND.other);
      return writer.data(cloned);
    }
  }
}

export function unpack(reader: BatchReader): Message {
  const kind = reader.byte();
  switch (kind) {
    case KIND.propose:
      return {
        type: "propose",
        id: reader.number(),
        timeoutMs: reader.number(),
        isAbortable: reader.byte() === 1,
        payload: reader.data(),
      };
    case KIND.traced:
      return Object.assign({ traceparent: reader.text() }, unpack(reader));
    case KIND.read:
      return {
        type: "read",
        id: reader.number(),
        timeoutMs: reader.number(),
        maxStalenessMs: reader.number(),
        isAbortable: reader.byte() === 1,
        consistency: CONSISTENCIES[reader.byte()] ?? "linearizable",
      };
    case KIND.abort:
      return { type: "abort", id: reader.number() };
    case KIND.applied:
      return { type: "applied", count: reader.number(), blockedMs: reader.number() };
    case KIND.chunk:
      return { type: "chunk", stream: reader.number(), data: reader.data() };
    case KIND.events:
      return {
        type: "events",
        at: reader.number(),
        wallTime: reader.number(),
        events: JSON.parse(reader.text()) as RaftEventBody[],
      };
    case KIND.readable:
      return { type: "readable", id: reader.number(), freshAt: reader.number() };
    case KIND.apply:
      return unpackApply(reader);
    case KIND.entries:
      return {
        type: "entries",
        entries: Array.from({ length: reader.number() }, () => ({
          kind: ENTRY_KINDS[reader.byte()] ?? "noop",
          index: reader.number(),
          term: reader.number(),
          payload: reader.data(),
        })),
      };
    case KIND.other:
      return deserialize(reader.data()) as Message;
    default:
      throw new Error(`a frame holds a message of the unknown kind ${kind}`);
  }
}

function begin(writer: BatchWriter, kind: number, ...numbers: readonly number[]): void {
  writer.byte(kind);
  for (const number of numbers) writer.number(number);
}

function unpackApply(reader: BatchReader): Message {
  const count = reader.number();
  const runs: ApplyRun[] = [];
  for (let i = 0; i < count; i += 1) runs.push(unpackRun(reader));
  return { type: "apply", runs };
}

function packRun(writer: BatchWriter, run: ApplyRun): void {
  writer.byte("command" in run ? 0 : 1);
  writer.number(run.index);
  writer.number(run.term);
  if ("command" in run) return writer.data(run.command);
  writer.number(run.id);
  writer.number(run.count);
}

function unpackRun(reader: BatchReader): ApplyRun {
  const isById = reader.byte() === 1;
  const index = reader.number();
  const term = reader.number();
  return isById
    ? { index, term, id: reader.number(), count: reader.number() }
    : { index, term, command: reader.data() };
}
