/** What the routes use of a request, its response and their connection. `node:http` and `fetch/` both provide it. */
import type { IncomingMessage } from "node:http";
import type { Server } from "node:net";
import type { Readable, Writable } from "node:stream";

export interface Incoming
  extends Readable, Pick<IncomingMessage, "method" | "url" | "headers" | "rawHeaders" | "complete"> {
  readonly socket: HttpSocket;
}

export interface Outgoing extends Writable {
  readonly req: Incoming;
  /** Null while a pipelined request waits for its turn. */
  readonly socket: HttpSocket | null;
  readonly headersSent: boolean;
  shouldKeepAlive: boolean;
  setHeader(name: string, value: string): unknown;
  appendHeader(name: string, value: string): unknown;
  removeHeader(name: string): void;
  writeHead(status: number, headers: Readonly<Record<string, string>>): this;
}

/** The Fetch API hides the addresses and the server. A guard that needs one of them must refuse without it. */
export interface HttpSocket {
  readonly remoteAddress?: string | undefined;
  readonly localPort?: number | undefined;
  readonly server?: Server | null;
  readonly encrypted?: boolean;
  readonly destroyed: boolean;
  /** Closes the connection once it has been idle for this long; 0 means never. */
  setTimeout(ms: number): unknown;
  destroy(): unknown;
  destroySoon(): void;
  once(event: "close", listener: () => void): unknown;
}
