/** Requests with `node:http`. For browsers, bundlers replace this file with `no-node-http.ts`. */
// eslint-disable-next-line rxraft/imports -- only types, so no bundle has this import
import type { Agent, ClientRequest, IncomingMessage, RequestOptions } from "node:http";
import { builtinModule } from "../../base/builtin-module.js";
import { listen } from "../../base/call.js";
import type { HttpRequest, HttpResponse } from "./http.js";

/** Starts a request like `request` of `node:http`. */
export type OpenRequest = (url: string, options: RequestOptions) => ClientRequest;

interface NodeHttp {
  readonly request: OpenRequest;
  readonly globalAgent: Partial<Pick<Agent, "freeSockets">>;
}

/** Returns undefined where the module is missing. */
export function requestWithNode(
  url: string,
  options: HttpRequest,
  open = nodeHttp(url)?.request,
): Promise<HttpResponse> | undefined {
  return open && withNode(open, url, options);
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
  return builtinModule(url.startsWith("https:") ? "node:https" : "node:http") as NodeHttp | undefined;
}

function withNode(open: OpenRequest, url: string, { headers, body, signal }: HttpRequest): Promise<HttpResponse> {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const outgoing = open(url, {
      method: body === undefined ? "GET" : "POST",
      headers: body === undefined ? headers : { ...headers, "Content-Type": "text/plain" },
    });
    const stopListening = listen(signal, () => {
      outgoing.destroy();
      // A request emits nothing while it waits for its socket, as for the tunnel of a proxy.
      if (outgoing.socket === null) reject(new Error("the request was aborted before it had a connection"));
    });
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
