import { ConfigError, TransportError } from "../../base/errors.js";
import { isCaller } from "../../remote/calls.js";
import type { Rights } from "../../remote/rights.js";
import type { OpenStream } from "../../remote/service.js";
import { badParameter, type Exchange, HttpProblem, paramsOf } from "../exchange.js";
import { EventSink } from "./event-sink.js";
import type { StoreRoutes } from "./routes.js";

/** `GET /stream`: a client's view of the state and its patches, as server-sent events of MessagePack in base64. */
export function openStream(exchange: Exchange, { service, lingering }: StoreRoutes, rights: Rights): void {
  const { outgoing } = exchange;
  const caller = Object.fromEntries(paramsOf(exchange.query, ["id", "owner"]));
  if (!isCaller(caller)) throw badParameter("this resource is for rxraft/client, which sends an id and an owner");
  const sink = new EventSink(outgoing, () => stopLingering());
  const stream = opened(() => service.openStream(caller, rights, sink));
  const stopLingering = lingering.add(exchange, () => stream.end(new TransportError("the member's server is closing")));
  outgoing.shouldKeepAlive = false;
  outgoing.socket?.setTimeout(0); // the stream has its own limits
  outgoing.writeHead(200, {
    "Content-Type": "text/event-stream",
    "Cache-Control": "no-store, no-transform", // compression would hold frames back
    "X-Accel-Buffering": "no",
  });
}

function opened(open: () => OpenStream): OpenStream {
  try {
    return open();
  } catch (error) {
    throw error instanceof ConfigError ? new HttpProblem(400, "no_state", error.message) : error;
  }
}
