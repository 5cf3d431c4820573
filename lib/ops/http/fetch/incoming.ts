import type { IncomingHttpHeaders } from "node:http";
import { Readable } from "node:stream";
import type { HttpSocket, Incoming } from "../messages.js";

/**
 * A `Request` as the routes read it. Its body is read only on demand, and is never cancelled: a server may close the
 * connection then, before the client has the reason for a refusal.
 */
export class FetchIncoming extends Readable implements Incoming {
  readonly method: string;
  readonly url: string;
  readonly headers: IncomingHttpHeaders;
  complete = false;
  #reader: ReadableStreamDefaultReader<unknown> | undefined;

  constructor(
    private readonly request: Request,
    readonly socket: HttpSocket,
  ) {
    super();
    const { host, pathname, search } = new URL(request.url);
    this.method = request.method;
    this.url = pathname + search;
    this.headers = { host, ...Object.fromEntries(request.headers) };
  }

  get rawHeaders(): string[] {
    return [...this.request.headers].flat();
  }

  override _read(): void {
    this.#readChunk().catch((error: unknown) => this.destroy(error as Error));
  }

  async #readChunk(): Promise<void> {
    this.#reader ??= this.request.body?.getReader();
    const chunk = await this.#reader?.read();
    this.complete = chunk?.done ?? true;
    this.push(this.complete ? null : chunk?.value);
  }
}
