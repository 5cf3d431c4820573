import { Subject } from "rxjs";
import { bindContext } from "../../base/async-context.js";
import { Interruption } from "../../base/call.js";
import type { CallSignal } from "../../base/ports.js";
import { Backlog } from "../../remote/member/backlog.js";
import { discardRest, type Exchange } from "./exchange.js";
import type { HttpSocket, Incoming, Outgoing } from "./messages.js";

/** The estimated memory overhead of a request and its response, excluding headers and body. */
const REQUEST_BYTES = 8 * 1024;
/** Node.js stops reading from a connection once it has buffered about this many unread bytes of a body. */
const UNREAD_BODY_BYTES = 128 * 1024;
/**
 * A pipelined request is "abandoned" if its connection closes while it is still queued behind earlier requests. Parsing
 * it was wasted work. If this many requests are abandoned within a second, the server refuses pipelining for the rest
 * of that second: the server then closes any connection that sends a pipelined request.
 */
const MAX_ABANDONED_PER_SECOND = 1024;

interface Connection {
  /** Aborts when the connection closes. */
  readonly gone: Interruption;
  /** The responses that have not been fully sent, including event streams. */
  readonly responses: Set<Outgoing>;
  /** The number of pipelined requests that have not started. */
  waiting: number;
  /** When the connection was opened or last completed a response. Not a time, but a value of the counter `#ticks`. */
  activeAt: number;
}

/**
 * Tracks the open connections and their requests, and protects the server from two kinds of abuse:
 * - If a client never reads its responses, they pile up in memory. When unread responses and pipelined requests
 *   together exceed `maxUnreadBytes`, the `Backlog` says which connection is closed.
 * - Clients that pipeline many requests and then disconnect waste parsing time. See `MAX_ABANDONED_PER_SECOND`.
 */
export class Connections {
  /** Emits when a response is complete, or when its connection has closed. */
  readonly answered = new Subject<void>();
  readonly #open = new Map<HttpSocket, Connection>();
  /** The unread responses and the pipelined requests. */
  readonly #unread: Backlog<Outgoing>;
  unreadBytes = 0;
  #ticks = 0;
  /** The number of abandoned requests in the second that ends at `until`. */
  #abandoned = { count: 0, until: 0 };

  constructor(private readonly maxUnreadBytes: number) {
    this.#unread = new Backlog(maxUnreadBytes);
  }

  get count(): number {
    return this.#open.size;
  }

  /** The number of responses that have not been fully sent. */
  get unanswered(): number {
    let count = 0;
    for (const { responses } of this.#open.values()) count += responses.size;
    return count;
  }

  get responses(): Outgoing[] {
    return [...this.#open.values()].flatMap(({ responses }) => [...responses]);
  }

  /** Tracks a connection until it closes. */
  add(socket: HttpSocket): Connection {
    const connection: Connection = {
      gone: new Interruption(),
      responses: new Set(),
      waiting: 0,
      activeAt: this.#ticks++,
    };
    this.#open.set(socket, connection);
    socket.once("close", () => this.forget(socket));
    return connection;
  }

  /**
   * Calls `start` when it is the request's turn. Does not call `start` if the connection closes first.
   *
   * A pipelined request waits until the earlier responses are sent. Without this wait, a few kilobytes of requests
   * could fill the memory with gigabytes of responses. Consecutive PUTs and DELETEs are the exception: their responses
   * are small, and starting them together lets the node batch the writes.
   */
  schedule(outgoing: Outgoing, start: (gone: CallSignal) => void): void {
    const incoming = outgoing.req;
    const { socket } = incoming;
    if (socket.destroyed) return;
    const connection = this.#open.get(socket) ?? this.add(socket);
    const { gone, responses } = connection;
    responses.add(outgoing);
    outgoing.once("close", () => {
      connection.activeAt = this.#ticks++;
      responses.delete(outgoing);
      this.#release(outgoing);
      if (this.answered.observed) queueMicrotask(() => this.answered.next()); // runs after the other `close` listeners
      if (!incoming.complete && !incoming.destroyed && !gone.aborted) discardRest(incoming);
    });
    if (outgoing.socket !== null) return start(gone);

    const { count, until } = this.#abandoned;
    if (count >= MAX_ABANDONED_PER_SECOND && performance.now() < until) return this.#close(socket);
    this.#hold(outgoing, "", requestBytes(incoming));
    const [current = outgoing] = responses;
    if (connection.waiting === 0 && isWrite(current) && isWrite(outgoing)) return start(gone);
    connection.waiting += 1;
    const startLater = bindContext(start); // a proxy sends the requests of many visitors over one connection
    outgoing.once("socket", () =>
      // Lets the other connections have their turn first.
      setImmediate(() => {
        connection.waiting -= 1;
        this.#release(outgoing);
        if (!gone.aborted) startLater(gone);
      }),
    );
  }

  /** If part of a finished response is still buffered in this process, counts it towards `maxUnreadBytes`. */
  countUnread({ outgoing, user, bodyBytes }: Exchange): void {
    // A middleware for sessions or compression ends the response later, and keeps the body meanwhile.
    const bytes = outgoing.writableEnded ? outgoing.writableLength : bodyBytes;
    if (bytes > 0 && this.#open.get(outgoing.req.socket)?.responses.has(outgoing) === true)
      this.#hold(outgoing, user, bytes);
  }

  /**
   * Makes room for a new connection by closing the least recently active connection that is waiting for its client (see
   * `waitsForClient`). If all connections are busy, closes the least recently active of them. That is better than
   * refusing the new connection, which may be a health check.
   */
  closeIdlest(): void {
    const socket = this.#oldest(waitsForClient) ?? this.#oldest(() => true);
    if (socket !== undefined) this.#close(socket);
  }

  closeAll(): void {
    for (const socket of this.#open.keys()) socket.destroy();
  }

  /** Stops tracking a connection, and aborts its requests. */
  forget(socket: HttpSocket): void {
    const connection = this.#open.get(socket);
    if (connection === undefined) return;
    this.#open.delete(socket);
    connection.gone.abort(new Error("the connection has closed"));
    for (const outgoing of connection.responses) this.#release(outgoing);
    if (connection.responses.size > 1) this.#countAbandoned(connection.responses.size - 1);
    this.answered.next();
  }

  #countAbandoned(count: number): void {
    const now = performance.now();
    if (now >= this.#abandoned.until) this.#abandoned = { count: 0, until: now + 1000 };
    this.#abandoned.count += count;
  }

  #close(socket: HttpSocket): void {
    stopParsing(socket);
    socket.destroy();
    this.forget(socket); // frees the connection's share of the limits now, without waiting for the `close` event
  }

  #oldest(isCandidate: (connection: Connection) => boolean): HttpSocket | undefined {
    let oldest: HttpSocket | undefined;
    let oldestAt = Infinity;
    for (const [socket, connection] of this.#open)
      if (connection.activeAt < oldestAt && isCandidate(connection)) [oldest, oldestAt] = [socket, connection.activeAt];
    return oldest;
  }

  #hold(outgoing: Outgoing, user: string, bytes: number): void {
    const isFresh = this.#unread.bytesOf(outgoing) === 0;
    this.#unread.set(outgoing, user, this.#unread.bytesOf(outgoing) + bytes);
    this.unreadBytes += bytes;
    while (this.unreadBytes > this.maxUnreadBytes) {
      const first = this.#unread.firstToGo() as Outgoing;
      if (this.#unread.bytesOf(first) === this.unreadBytes && isFresh) return; // one response may exceed the limit
      this.#close(first.req.socket);
      this.#release(first);
    }
  }

  #release(outgoing: Outgoing): void {
    this.unreadBytes -= this.#unread.bytesOf(outgoing);
    this.#unread.delete(outgoing);
  }
}

/**
 * Stops the HTTP parser of a socket. Node.js has no public API for this. Even after `destroy()`, Node.js parses all the
 * data it has already read, and that data can contain 2,500 pipelined requests. Without this function, 200 such
 * connections block the process for 17 s and use 1 GiB.
 */
function stopParsing({ parser }: HttpSocket & { readonly parser?: { onIncoming: () => number } | null }): void {
  if (parser) parser.onIncoming = () => -1; // the parser takes -1 as an error
}

function isWrite({ req: { method } }: Outgoing): boolean {
  return method === "PUT" || method === "DELETE";
}

/** True if the server is waiting for the client to send a request, finish sending one, or read a response. */
function waitsForClient({ responses: [current] }: Connection): boolean {
  return current === undefined || !current.req.complete || current.writableEnded;
}

/** Estimates the memory used by a queued request. */
function requestBytes({ url = "", rawHeaders, headers }: Incoming): number {
  const bodyBytes = headers["transfer-encoding"] === undefined ? Number(headers["content-length"] ?? 0) : Infinity;
  const headerBytes = rawHeaders.reduce((sum, text) => sum + text.length + 32, url.length);
  return REQUEST_BYTES + headerBytes + Math.min(bodyBytes, UNREAD_BODY_BYTES);
}
