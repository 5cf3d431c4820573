import { Queue } from "../../core/queue.js";
import type { EncodedError, ErrorCodec } from "./error-codec.js";

/** Messages of `ByteStreams`. Both threads send them. */
export type StreamMessage =
  | { readonly type: "chunk"; readonly stream: number; readonly data: Uint8Array }
  | { readonly type: "streamEnded"; readonly stream: number; readonly error: EncodedError | null }
  | { readonly type: "streamTaken"; readonly stream: number; readonly bytes: number }
  | { readonly type: "streamCancelled"; readonly stream: number };

/**
 * The sender of a stream pauses while at least this many bytes are sent but not yet read. The disk reads and writes 1 MiB
 * at a time, so with a window of that size the two threads would take turns.
 */
const WINDOW_BYTES = 4 << 20;

/** Longer chunks are sent in pieces of this size, so that they don't hold up other messages. */
const PIECE_BYTES = 256 << 10;

interface Outgoing {
  waitingBytes: number;
  isCancelled: boolean;
  wake: () => void;
}

interface Incoming {
  readonly pieces: Queue<Uint8Array>;
  /** Null until the stream has ended. `error` is null if the stream is complete. */
  end: { readonly error: unknown } | null;
  wake: () => void;
}

/** Carries streams of bytes between the threads: the snapshots that the state machine writes and restores. */
export class ByteStreams {
  readonly #outgoing = new Map<number, Outgoing>();
  readonly #incoming = new Map<number, Incoming>();

  constructor(
    private readonly errors: ErrorCodec,
    private readonly post: (message: StreamMessage) => void,
  ) {}

  /**
   * Sends `chunks` as fast as the other thread reads them. Then sends the end of the stream or its error. Never
   * rejects.
   */
  async send(stream: number, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const outgoing: Outgoing = { waitingBytes: 0, isCancelled: false, wake: () => undefined };
    this.#outgoing.set(stream, outgoing);
    try {
      for await (const chunk of chunks) {
        for (let from = 0; from < chunk.length && !outgoing.isCancelled; from += PIECE_BYTES) {
          const data = chunk.subarray(from, from + PIECE_BYTES);
          outgoing.waitingBytes += data.length;
          this.post({ type: "chunk", stream, data });
          while (outgoing.waitingBytes >= WINDOW_BYTES && !outgoing.isCancelled)
            await new Promise<void>((resolve) => (outgoing.wake = resolve));
        }
        if (outgoing.isCancelled) return;
      }
      this.post({ type: "streamEnded", stream, error: null });
    } catch (error) {
      this.post({ type: "streamEnded", stream, error: this.errors.encode(error) });
    } finally {
      this.#outgoing.delete(stream);
    }
  }

  /**
   * Receives a stream for one reader. Chunks that arrive before the reader starts are kept. If the reader stops early,
   * the sender is told to stop.
   */
  receive(stream: number): AsyncIterable<Uint8Array> {
    const incoming: Incoming = { pieces: new Queue(), end: null, wake: () => undefined };
    this.#incoming.set(stream, incoming);
    return { [Symbol.asyncIterator]: () => this.#read(stream, incoming) };
  }

  handle(message: StreamMessage): void {
    const { stream } = message;
    const incoming = this.#incoming.get(stream);
    const outgoing = this.#outgoing.get(stream);
    switch (message.type) {
      case "chunk":
        incoming?.pieces.push(message.data);
        return incoming?.wake();
      case "streamEnded":
        if (incoming !== undefined)
          incoming.end = { error: message.error === null ? null : this.errors.decode(message.error) };
        return incoming?.wake();
      case "streamTaken":
        if (outgoing !== undefined) outgoing.waitingBytes -= message.bytes;
        return outgoing?.wake();
      case "streamCancelled":
        if (outgoing !== undefined) outgoing.isCancelled = true;
        return outgoing?.wake();
      default:
        return message satisfies never;
    }
  }

  /** Ends all streams after the other thread has ended: readers get `error`, and calls of `send` return. */
  abandon(error: unknown): void {
    for (const incoming of this.#incoming.values()) {
      incoming.end ??= { error };
      incoming.wake();
    }
    for (const outgoing of this.#outgoing.values()) {
      outgoing.isCancelled = true;
      outgoing.wake();
    }
  }

  async *#read(stream: number, incoming: Incoming): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      for (;;) {
        const piece = incoming.pieces.shift();
        if (piece !== undefined) {
          yield piece;
          this.post({ type: "streamTaken", stream, bytes: piece.length });
        } else if (incoming.end !== null) {
          if (incoming.end.error !== null) throw incoming.end.error as Error;
          return;
        } else {
          await new Promise<void>((resolve) => (incoming.wake = resolve));
        }
      }
    } finally {
      this.#incoming.delete(stream);
      if (incoming.end === null) this.post({ type: "streamCancelled", stream });
    }
  }
}
