import { ConfigError, TransportError } from "../../../base/errors.js";
import { isCaller, isFollowing } from "../../../remote/member/calls.js";
import type { Following } from "../../../remote/member/protocol.js";
import type { Rights } from "../../../remote/member/rights.js";
import type { OpenStream } from "../../../remote/member/service.js";
import { badParameter, type Exchange, HttpProblem, paramsOf, UNBUFFERED } from "../exchange.js";
import { readShortRequest } from "./calls-route.js";
import { EventSink } from "./event-sink.js";
import type { StoreRoutes } from "./routes.js";

/** `GET /stream`: a client's view of the state and its patches, as server-sent events of MessagePack in base64. */
export function openStream(
  exchange: Exchange,
  { service, lingering }: StoreRoutes,
  rights: Rights,
  following?: Following,
): void {
  const { outgoing } = exchange;
  const caller = Object.fromEntries(paramsOf(exchange.query, ["id", "owner"]));
  if (!isCaller(caller)) throw badParameter("this resource is for rxraft/client, which sends an id and an owner");
  const sink = new EventSink(outgoing, () => stopLingering());
  const stream = opened(() => service.openStream(caller, rights, sink, following));
  const stopLingering = lingering.add(exchange, () => stream.end(new TransportError("the member's server is closing")));
  outgoing.shouldKeepAlive = false;
  outgoing.socket?.setTimeout(0); // the stream has its own limits
  outgoing.writeHead(200, { "Content-Type": "text/event-stream", ...UNBUFFERED });
}

/** `POST /stream`: a stream that also carries queries. Their list is too long for a URL. */
export async function openStreamWithQueries(exchange: Exchange, routes: StoreRoutes, rights: Rights): Promise<void> {
  const following = await readShortRequest(exchange, routes, rights);
  if (!isFollowing(following)) throw new HttpProblem(400, "bad_request", "the body is no list of queries");
  if (!exchange.gone.aborted) openStream(exchange, routes, rights, following);
}

function opened(open: () => OpenStream): OpenStream {
  try {
    return open();
  } catch (error) {
    throw error instanceof ConfigError ? new HttpProblem(400, "no_state", error.message) : error;
  }
}
