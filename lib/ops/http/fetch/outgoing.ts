import { Writable } from "node:stream";
import type { HttpSocket, Outgoing } from "../messages.js";
import { FetchIncoming } from "./incoming.js";

/** The body buffers about this much, as the kernel does for a socket. The rest counts as unread, and holds writers back. */
const BUFFER_BYTES = 16 << 10;
/** The status that nginx logs if a client leaves before its response. */
const CLIENT_CLOSED_REQUEST = 499;

/**
 * Turns what the routes write into a `Response`. The Fetch API has no connections, so this is also the socket of its one
 * request: it closes when the response is complete, the client leaves, or a limit cuts the client off.
 */
export class FetchOutgoing extends Writable implements Outgoing, HttpSocket {
  readonly socket: HttpSocket = this;
  readonly req: FetchIncoming;
  readonly encrypted: boolean;
  headersSent = false;
  shouldKeepAlive = true;
  readonly #headers = new Headers();
  /** Null if the response has no body, or once its reader has cancelled it. */
  #body: ReadableStreamDefaultController<Uint8Array> | null = null;
  /** The part of a write for which the body has had no room. */
  #pending: { readonly bytes: Uint8Array; readonly onWritten: () => void } | null = null;
  #idleTimer: NodeJS.Timeout | undefined;
  readonly #close = (): void => void this.destroy();

  constructor(
    private readonly request: Request,
    private readonly respond: (response: Response) => void,
  ) {
    super();
    this.req = new FetchIncoming(request, this);
    this.encrypted = request.url.startsWith("https:");
    if (request.signal.aborted) this.destroy();
    else request.signal.addEventListener("abort", this.#close);
  }

  setHeader(name: string, value: string): void {
    this.#headers.set(name, value);
  }

  appendHeader(name: string, value: string): void {
    this.#headers.append(name, value);
  }

  removeHeader(name: string): void {
    this.#headers.delete(name);
  }

  writeHead(status: number, headers: Readonly<Record<string, string>>): this {
    for (const [name, value] of Object.entries(headers)) this.setHeader(name, value);
    if (!this.shouldKeepAlive) this.setHeader("Connection", "close");
    // HTTP/2 has no Host header, and forbids this one.
    if (!this.request.headers.has("host")) this.removeHeader("Connection");
    const hasBody = this.req.method !== "HEAD" && status !== 204 && status !== 304;
    this.headersSent = true;
    this.respond(new Response(hasBody ? this.#openBody() : null, { status, headers: this.#headers }));
    return this;
  }

  setTimeout(ms: number): void {
    clearTimeout(this.#idleTimer);
    this.#idleTimer = ms === 0 || this.destroyed ? undefined : setTimeout(this.#close, ms).unref();
  }

  destroySoon(): void {
    this.end();
  }

  override _write(bytes: Uint8Array, _encoding: string, onWritten: () => void): void {
    if (this.#body === null) return onWritten();
    this.#pending = { bytes, onWritten };
    this.#flush();
  }

  /** An error goes to the reader of the body. As an event without a listener, it would end the process. */
  override _destroy(error: Error | null, onDestroyed: () => void): void {
    const { signal } = this.request;
    const isComplete = this.writableEnded && this.#pending === null;
    if (!this.headersSent) this.respond(new Response(null, { status: CLIENT_CLOSED_REQUEST }));
    else if (isComplete || signal.aborted) this.#body?.close();
    else this.#body?.error(error ?? new Error("rxraft has cut a response off, because its client exceeds a limit"));
    [this.#body, this.#pending] = [null, null];
    signal.removeEventListener("abort", this.#close);
    this.setTimeout(0);
    this.req.destroy();
    onDestroyed();
  }

  #openBody(): ReadableStream<Uint8Array> {
    return new ReadableStream<Uint8Array>(
      {
        start: (body) => void (this.#body = body),
        pull: () => this.#flush(),
        cancel: () => {
          this.#body = null;
          this.destroy();
        },
      },
      { highWaterMark: BUFFER_BYTES, size: (bytes?: Uint8Array) => bytes?.length ?? 0 },
    );
  }

  /** `enqueue` may call `pull`, and so this method, before it returns. */
  #flush(): void {
    while (this.#pending !== null && (this.#body?.desiredSize ?? 0) > 0) {
      const { bytes, onWritten } = this.#pending;
      const isLast = bytes.length <= BUFFER_BYTES;
      this.#pending = isLast ? null : { bytes: bytes.subarray(BUFFER_BYTES), onWritten };
      this.#idleTimer?.refresh();
      this.#body?.enqueue(new Uint8Array(bytes.subarray(0, BUFFER_BYTES))); // a view would keep all the bytes alive
      if (isLast) onWritten();
    }
  }
}
