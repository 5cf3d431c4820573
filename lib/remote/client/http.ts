/** One HTTP request: with `node:http` where that exists, and otherwise with `fetch`. Neither follows a redirect. */
// eslint-disable-next-line rxraft/imports -- only types, so no bundle has this import
import type { Agent, ClientRequest, IncomingMessage, RequestOptions } from "node:http";
import { builtinModule } from "../../base/builtin-module.js";
import { listen } from "../../base/call.js";
import { concatBytes } from "../../base/chunks.js";
import type { CallSignal } from "../../base/ports.js";
import { isPage, outsideZone } from "./page.js";

/** Base64 of the largest view that a member can be set to send. */
export const MAX_BODY_BYTES = 96 << 20;

export interface HttpRequest {
  readonly headers: Readonly<Record<string, string>>;
  /** With a body, the request is a POST. */
  readonly body: string | undefined;
  /** Whether a page sends its cookies to a foreign site too. */
  readonly hasCookies: boolean;
  /** Whether a page sends no cookies even to its own site. */
  readonly omitsCookies?: boolean;
  /** Whether the request outlives its page. */
  readonly keepalive?: boolean;
  /** Ends the request and its response. */
  readonly signal: CallSignal;
}

/** Call either `read` or `cancel`. */
export interface HttpResponse {
  /** 0 for a redirect in a browser. */
  readonly status: number;
  /** @param name in lower case. @returns "" if the header is missing. */
  header(name: string): string;
  /** Resolves at the end of the body, and rejects if it breaks off or `onChunk` throws. */
  read(onChunk: (chunk: Uint8Array) => void): Promise<void>;
  cancel(): void;
}

/** Starts a request like `request` of `node:http`. */
export type OpenRequest = (url: string, options: RequestOptions) => ClientRequest;

interface NodeHttp {
  readonly request: OpenRequest;
  readonly globalAgent: Partial<Pick<Agent, "freeSockets">>;
}

/** In Node.js 20, a call with `fetch` takes much more CPU time than one with `node:http`. */
export function request(url: string, options: HttpRequest, open = nodeHttp(url)?.request): Promise<HttpResponse> {
  return open === undefined ? withFetch(url, options) : withNode(open, url, options);
}

/** Reads a whole body. @param onLife called for each further part of a body that arrives in several. */
export async function bodyOf(response: HttpResponse, onLife?: () => void): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  await response.read((chunk) => {
    if ((bytes += chunk.length) > MAX_BODY_BYTES) throw new Error(`the response has more than ${MAX_BODY_BYTES} bytes`);
    if (chunks.push(chunk) > 1) onLife?.();
  });
  return concatBytes(chunks);
}

/** Makes the next request to a server open a new connection. `fetch` has no way to do that. */
export function closeIdleConnections(url: string): void {
  const { hostname, port, protocol } = new URL(url);
  const prefix = `${hostname.replace(/^\[|\]$/g, "")}:${port || (protocol === "https:" ? 443 : 80)}:`; // see `Agent.getName`
  for (const [name, sockets = []] of Object.entries(nodeHttp(url)?.globalAgent.freeSockets ?? {}))
    if (name.startsWith(prefix)) for (const socket of [...sockets]) socket.destroy();
}

/** Its requests use the global agent, which keeps connections open, and which a program can give its certificates. */
function nodeHttp(url: string): NodeHttp | undefined {
  return isPage()
    ? undefined
    : (builtinModule(url.startsWith("https:") ? "node:https" : "node:http") as NodeHttp | undefined);
}

function withNode(open: OpenRequest, url: string, { headers, body, signal }: HttpRequest): Promise<HttpResponse> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const outgoing = open(url, {
      method: body === undefined ? "GET" : "POST",
      headers: body === undefined ? headers : { ...headers, "Content-Type": "text/plain" },
    });
    const stopListening = listen(signal, () => outgoing.destroy());
    outgoing.on("response", (incoming) => resolve(responseOf(incoming)));
    outgoing.on("error", reject).on("close", stopListening).end(body);
  });
}

function responseOf(incoming: IncomingMessage): HttpResponse {
  // Listens at once, because the body may break off before `read` is called.
  const closed = new Promise((resolve) => incoming.on("close", resolve));
  return {
    status: incoming.statusCode ?? 0,
    header: (name) => String(incoming.headers[name] ?? ""),
    async read(onChunk) {
      incoming.on("data", (chunk: Uint8Array) => {
        try {
          onChunk(chunk);
        } catch (error) {
          incoming.destroy(error as Error);
        }
      });
      await closed;
      if (incoming.errored !== null || !incoming.readableEnded)
        throw incoming.errored ?? new Error("the response has broken off");
    },
    cancel: () => void incoming.destroy(),
  };
}

async function withFetch(
  url: string,
  { headers, body, hasCookies, omitsCookies, keepalive, signal }: HttpRequest,
): Promise<HttpResponse> {
  signal.throwIfAborted();
  const ended = new AbortController();
  signal.addEventListener("abort", () => ended.abort());
  const init = {
    ...(body !== undefined && { method: "POST", body }),
    headers,
    keepalive,
    credentials: omitsCookies ? "omit" : hasCookies ? "include" : "same-origin",
    redirect: "manual",
    cache: "no-store", // keeps a browser from holding a request back until an equal one has ended
    signal: ended.signal,
  } as RequestInit;
  const response = await outsideZone(() => fetch(url, init));
  return {
    status: response.status,
    header: (name) => response.headers.get(name) ?? "",
    async read(onChunk) {
      const reader = response.body?.getReader();
      for (let chunk = await reader?.read(); chunk?.done === false; chunk = await reader?.read())
        onChunk(chunk.value as Uint8Array);
    },
    cancel: () => ended.abort(),
  };
}
