/** How the streams of events, of transitions and of keys begin and end, so that an `EventSource` can resume them. */
import { type Exchange, type HttpProblem, UNBUFFERED } from "./exchange.js";
import type { Outgoing } from "./messages.js";

/**
 * Sends the head of a stream. Its first message has an id, or a client that loses a quiet stream could not resume it.
 * @param retryMs how long an `EventSource` waits before it connects again.
 */
export function beginEvents(outgoing: Outgoing, id: string, retryMs: number): void {
  outgoing.shouldKeepAlive = false;
  outgoing.writeHead(200, { "Content-Type": "text/event-stream", ...UNBUFFERED });
  outgoing.write(`id: ${id}\nretry: ${retryMs}\n\n`);
}

/**
 * Refuses a request for a stream. An `EventSource` gives up for good at any status but 200. So it gets a problem that
 * may pass as a stream that ends at once, and comes back with its Last-Event-ID.
 */
export function refuseStream(exchange: Exchange, problem: HttpProblem, lastMessage = endEvent): void {
  const { outgoing } = exchange;
  const isPostponed = exchange.header("accept") === "text/event-stream" && [503, 504].includes(problem.status);
  if (!isPostponed || outgoing.headersSent || outgoing.destroyed) return exchange.refuse(problem);
  const id = exchange.header("last-event-id") ?? "";
  beginEvents(outgoing, id, 1000 * Number(problem.headers["Retry-After"] ?? 1));
  outgoing.end(lastMessage(id, problem));
}

/** The event that says why a stream ends. */
export function endEvent(id: string, { body }: HttpProblem): string {
  return `id: ${id}\nevent: end\ndata: ${body}\n`;
}
