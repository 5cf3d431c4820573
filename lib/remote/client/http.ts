/** One HTTP request: with `node:http` where that exists, and otherwise with `fetch`. Neither follows a redirect. */
import { concatBytes } from "../../base/chunks.js";
import type { CallSignal } from "../../base/ports.js";
import { type OpenRequest, requestWithNode } from "./node-http.js";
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

/** In Node.js, a call with `fetch` takes several times more CPU time than one with `node:http`. */
export function request(url: string, options: HttpRequest, open?: OpenRequest): Promise<HttpResponse> {
  return (isPage() && open === undefined ? undefined : requestWithNode(url, options, open)) ?? withFetch(url, options);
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
