import { types } from "node:util";
import { serialize } from "node:v8";
import type { Entry, LogIndex, Term } from "../core/entry.js";
import type { RaftEventBody } from "../core/events.js";
import { Queue } from "../core/queue.js";
import * as raftErrors from "../errors.js";
import { textOf } from "../errors.js";
import type { NodeOptions } from "../node/options.js";
import type { ReadOptions } from "../node/raft-node.js";
import type { MachineNotice } from "../ports.js";
import type { TlsOptions } from "../transport/tcp.js";

/** Administrative methods of the node that return a promise. */
export type AdminMethod = "changeMembership" | "transferLeadership" | "takeSnapshot";
/** Administrative methods of the node that return nothing. */
export type CommandMethod = "stepDown" | "campaign" | "pauseElections" | "resumeElections" | "compactLog";

/**
 * One or more consecutive committed commands. A batch for the state machine is sent as a list of such runs. A run has
 * one of two forms:
 * - One encoded command.
 * - `count` consecutive commands that were proposed on this node. The run carries only the ids of their `propose` calls
 *   (`id`, `id + 1`, …), because the application's thread still holds the commands. That thread resolves the calls as
 *   soon as it has applied the commands.
 */
export type ApplyRun =
  | { readonly index: LogIndex; readonly term: Term; readonly command: Uint8Array }
  | { readonly index: LogIndex; readonly term: Term; readonly id: number; readonly count: number };

/** Messages of `ByteStreams`. Both threads send them. */
export type StreamMessage =
  | { readonly type: "chunk"; readonly stream: number; readonly data: Uint8Array }
  | { readonly type: "streamEnded"; readonly stream: number; readonly error: EncodedError | null }
  | { readonly type: "streamTaken"; readonly stream: number; readonly bytes: number }
  | { readonly type: "streamCancelled"; readonly stream: number };

/** Messages from the application's thread to the node's thread. */
export type ToWorker =
  | {
      readonly type: "propose";
      readonly id: number;
      readonly timeoutMs: number;
      readonly isAbortable: boolean;
      readonly payload: Uint8Array;
      readonly traceparent?: string | null | undefined;
    }
  | {
      readonly type: "read";
      readonly id: number;
      readonly timeoutMs: number;
      readonly isAbortable: boolean;
      readonly consistency: NonNullable<ReadOptions["consistency"]>;
      readonly maxStalenessMs: number;
    }
  | {
      readonly type: "call";
      readonly id: number;
      readonly method: AdminMethod;
      readonly args: readonly unknown[];
      readonly isAbortable: boolean;
    }
  | { readonly type: "command"; readonly method: CommandMethod; readonly args: readonly unknown[] }
  | { readonly type: "abort"; readonly id: number }
  /** The state machine has returned `count` results. It blocked the application's thread for `blockedMs`. */
  | { readonly type: "applied"; readonly count: number; readonly blockedMs: number }
  /**
   * This message has two uses:
   * - A `reset` or `restore` has ended. `request` is the number from the `machine` message that asked for it.
   * - The state machine has failed to apply a batch. `request` is 0.
   */
  | { readonly type: "machineDone"; readonly request: number; readonly error: EncodedError | null }
  | { readonly type: "notice"; readonly notice: MachineNotice }
  /** New certificates from the application's `tls` function or, as a string, the error that the function threw. */
  | { readonly type: "tls"; readonly tls: TlsOptions | string }
  /** Asks for applied entries. The answer is `entries` or `readFailed`. */
  | { readonly type: "readLog"; readonly from: LogIndex; readonly maxBytes: number }
  | { readonly type: "pong" }
  | { readonly type: "stop" }
  | StreamMessage;

/** Messages from the node's thread to the application's thread. */
export type ToApplication =
  /** The events of one turn, or events that were reported outside of a turn. */
  | {
      readonly type: "events";
      readonly at: number;
      readonly wallTime: number;
      readonly events: readonly RaftEventBody[];
    }
  /**
   * The application's thread may now run the query of the read with this `id`. The state machine was up to date at
   * `freshAt`, in monotonic milliseconds.
   */
  | { readonly type: "readable"; readonly id: number; readonly freshAt: number }
  | { readonly type: "answered"; readonly id: number; readonly value: unknown }
  | { readonly type: "refused"; readonly ids: readonly number[]; readonly error: EncodedError }
  | { readonly type: "apply"; readonly runs: readonly ApplyRun[] }
  /**
   * Calls a method of the state machine. The answer has the same `request`. The bytes of a snapshot travel through
   * `ByteStreams`, in the stream with the number `request`.
   */
  | { readonly type: "machine"; readonly request: number; readonly operation: "reset" | "snapshot" | "restore" }
  | { readonly type: "entries"; readonly entries: readonly Entry[] }
  | { readonly type: "readFailed"; readonly error: EncodedError }
  /** The node has dropped `count` messages from its peers, because the application was too far behind. */
  | { readonly type: "dropped"; readonly count: number }
  /** Asks for a `pong`, which proves that the application has handled all earlier messages. */
  | { readonly type: "ping" }
  | { readonly type: "started" }
  | { readonly type: "startFailed"; readonly error: EncodedError }
  /** The node has failed. */
  | { readonly type: "failed"; readonly error: EncodedError }
  /**
   * The node has stopped. It still answers `readLog` until its thread is terminated. `error` is null if the storage and
   * the transport were closed without an error.
   */
  | { readonly type: "closed"; readonly error: EncodedError | null }
  | StreamMessage;

export type Message = ToWorker | ToApplication;

/** Node options that can be sent to another thread. */
type PlainNodeOptions = Omit<
  NodeOptions<never, never>,
  "storage" | "transport" | "stateMachine" | "commandCodec" | "reporter" | "onUnhandledError" | "clock" | "turnObserver"
>;

/** Limits for the backlog: the messages from the node's thread that a busy application has not handled yet. */
export interface BacklogBounds {
  /**
   * While the backlog is at least this large, the node drops entries from the leader and refuses forwarded commands.
   */
  readonly holdBytes: number;
  /**
   * If the backlog reaches this size, the node stops with a fatal error rather than run out of memory or lose events.
   */
  readonly failBytes: number;
  /** If the application handles no message for this long, it is considered hung, and this node gives up leadership. */
  readonly hungMs: number;
}

/** The data with which the node's thread starts. */
export interface WorkerSetup {
  readonly options: PlainNodeOptions & { readonly runId: string };
  readonly dataDir: string;
  readonly listen: string;
  readonly tls: TlsOptions | null;
  readonly bounds: BacklogBounds;
  /** `performance.timeOrigin` of the application's thread, so that both threads have the same monotonic time. */
  readonly timeOrigin: number;
}

/** An error, or any other thrown value, as data that can be sent to another thread. */
export interface EncodedError {
  readonly name: string;
  readonly message: string;
  readonly stack: string;
  /** The error's own fields. A value that can't be sent to another thread is converted to text. */
  readonly fields: Readonly<Record<string, unknown>>;
  readonly cause: EncodedError | null;
  /**
   * Identifies the original thrown object, which the application's thread keeps (see `ErrorCodec`). Null if the error
   * originated in the node's thread. `ABORTED` has the special id −1.
   */
  readonly originalId: number | null;
}

/**
 * The node's thread aborts calls with this error. The application's thread replaces the error with the `reason` of the
 * caller's `AbortSignal`.
 */
export const ABORTED = new Error("the application aborted the call");
const ABORTED_ID = -1;

/** How many thrown objects ("originals") the application's thread keeps. It drops the oldest first. */
const MAX_ORIGINALS = 256;
const MAX_CAUSES = 16;

const CLASSES: Readonly<Record<string, { readonly prototype: object } | undefined>> = {
  ...raftErrors,
  TypeError,
  RangeError,
  SyntaxError,
  ReferenceError,
  EvalError,
  URIError,
};

/**
 * Encodes errors for the other thread. If the class of an error is in `CLASSES`, the error arrives as an instance of
 * this class. Any other error arrives as an `Error` with the same name. Fields and causes are kept. The application's
 * thread keeps the errors that it has sent recently. If the node's thread sends one of them back, for example as the
 * cause of a fatal error, the application gets the original object.
 */
export class ErrorCodec {
  readonly #originals = new Map<number, unknown>();
  readonly #ids = new WeakMap<object, number>();
  #nextId = 1;

  /** @param keepsOriginals true in the application's thread */
  constructor(private readonly keepsOriginals: boolean) {}

  encode(thrown: unknown, depth = 0): EncodedError {
    const originalId = thrown === ABORTED ? ABORTED_ID : this.#idOf(thrown);
    // In Jest, the errors of Node.js's own modules are not instances of the global `Error`.
    if (!(thrown instanceof Error || types.isNativeError(thrown)))
      return { name: "Error", message: textOf(thrown), stack: "", fields: {}, cause: null, originalId };
    const { name, message, stack = "", cause } = thrown;
    const isCaused = cause !== undefined && depth < MAX_CAUSES;
    return {
      name,
      message,
      stack,
      fields: fieldsOf(thrown),
      cause: isCaused ? this.encode(cause, depth + 1) : null,
      originalId,
    };
  }

  /** @param abortReason returned in place of `ABORTED` */
  decode(encoded: EncodedError, abortReason?: unknown): unknown {
    const { originalId } = encoded;
    if (originalId === ABORTED_ID) return abortReason;
    if (originalId !== null && this.#originals.has(originalId)) return this.#originals.get(originalId);
    const error = new Error(
      encoded.message,
      encoded.cause === null ? undefined : { cause: this.decode(encoded.cause, abortReason) },
    );
    const known = Object.hasOwn(CLASSES, encoded.name) ? CLASSES[encoded.name] : undefined;
    if (known !== undefined) Object.setPrototypeOf(error, known.prototype);
    else if (encoded.name !== "Error")
      Object.defineProperty(error, "name", { value: encoded.name, writable: true, configurable: true });
    Object.defineProperty(error, "stack", { value: encoded.stack, writable: true, configurable: true });
    Object.assign(error, encoded.fields);
    if (originalId !== null) this.#ids.set(error, originalId);
    return error;
  }

  /**
   * Returns the `originalId` of a thrown object. The application's thread keeps each object under a new id. In the
   * node's thread, an error has an id only if it came from the application's thread. For any other error, returns null.
   */
  #idOf(thrown: unknown): number | null {
    if (!this.keepsOriginals)
      return typeof thrown === "object" && thrown !== null ? (this.#ids.get(thrown) ?? null) : null;
    const originalId = this.#nextId++;
    this.#originals.set(originalId, thrown);
    this.#originals.delete(originalId - MAX_ORIGINALS);
    return originalId;
  }
}

/** Returns the error's own fields without `cause`, `stack` and `message`, which `EncodedError` has separately. */
function fieldsOf(error: Error): Record<string, unknown> {
  const fields: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(error)) {
    if (name !== "cause" && name !== "stack" && name !== "message")
      fields[name] = isCloneable(value) ? value : textOf(value);
  }
  return fields;
}

function isCloneable(value: unknown): boolean {
  if (typeof value !== "object" || value === null) return typeof value !== "function" && typeof value !== "symbol";
  try {
    serialize(value);
    return true;
  } catch {
    return false;
  }
}

/** The sender of a stream pauses while at least this many bytes are sent but not yet read. */
const WINDOW_BYTES = 1 << 20;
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
