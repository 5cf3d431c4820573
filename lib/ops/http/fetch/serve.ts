import { ConfigError } from "../../../base/errors.js";
import type { OpsRequest, OpsResponse } from "../exchange.js";
import type { Outgoing } from "../messages.js";
import { FetchOutgoing } from "./outgoing.js";

/** What `opsHandler` and `storeHandler` have for servers with the Fetch API, such as Hono, Bun, Deno and Next.js. */
export interface FetchHandler {
  /**
   * Answers a request, with the same routes, guards and limits as the handler itself. The client gets every error as a
   * response. The function is bound. `authorize` gets an `OpsRequest` whose `fetchRequest` is this request.
   * @example
   * app.all('/store/*', (context) => handler.fetch(context.req.raw));
   */
  readonly fetch: (request: Request) => Promise<Response>;
}

/** Makes `handler.fetch` from the function that serves the requests of `node:http`. */
export function fetchOf(serve: (request: OpsRequest, outgoing: Outgoing) => void): FetchHandler["fetch"] {
  return (request) =>
    new Promise((respond) => {
      if (!isFetchRequest(request)) throw wrongRequest("a Request of the Fetch API; in Hono, that is context.req.raw");
      const outgoing = new FetchOutgoing(request, respond);
      const { method, url, headers } = outgoing.req;
      // Not enumerable, so that a logger can copy the request.
      const given = Object.defineProperty({ method, url, headers, fetchRequest: request }, "socket", { get: noSocket });
      serve(given as typeof given & Pick<OpsRequest, "socket">, outgoing);
    });
}

/** Takes the response over from its framework. @throws {ConfigError} if the call was meant for `handler.fetch`. */
export function outgoingOf(request: OpsRequest, response: OpsResponse): Outgoing {
  if (isFetchRequest(request) || typeof response !== "object")
    throw wrongRequest("a request of node:http and its response; with the Fetch API, call handler.fetch(request)");
  if (!("hijack" in response)) return response;
  response.hijack(); // tells Fastify not to respond itself
  return response.raw;
}

/** Servers bring their own classes, so `instanceof` would not do. */
function isFetchRequest(request: unknown): boolean {
  return typeof (request as Partial<Request> | undefined)?.headers?.get === "function";
}

function wrongRequest(allowed: string): ConfigError {
  return new ConfigError([{ option: "request", value: "(hidden)", allowed }]);
}

/** A socket without addresses would pass a check such as `remoteAddress === localAddress`. */
function noSocket(): never {
  throw new Error(
    "a request of handler.fetch has no socket; use a token, or ask your server for the address of request.fetchRequest",
  );
}
