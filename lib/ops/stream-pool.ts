import { tokenHashOf } from "./access.js";
import { type Exchange, HttpProblem } from "./exchange.js";
import type { OpsLimits } from "./limits.js";
import type { Outgoing } from "./messages.js";

/** How long a client should wait before it connects again after a lost connection. */
const RETRY_MS = 500;

/** The open streams of server-sent events of one resource. It limits their number, and shares them among the clients. */
export class StreamPool {
  /** The open streams, oldest first, each with its client: the hash of a token, or else an IP address. */
  readonly #open = new Map<Outgoing, string>();

  /** @param name what a refusal calls the streams. */
  constructor(
    private readonly name: string,
    private readonly maxStreams: number,
    private readonly limits: Pick<OpsLimits, "heartbeatMs" | "streamStallMs">,
  ) {}

  get size(): number {
    return this.#open.size;
  }

  /** Sends the head of a stream. @throws {HttpProblem} 503 when too many streams are open. */
  begin({ incoming, outgoing }: Exchange): void {
    const { heartbeatMs, streamStallMs } = this.limits;
    const client = tokenHashOf(incoming) ?? incoming.socket.remoteAddress ?? "";
    if (this.#open.size >= this.maxStreams && !this.#makeRoomFor(client))
      throw new HttpProblem(503, "overloaded", `${this.maxStreams} ${this.name} are already open; retry later`, {
        "Retry-After": "5",
      });
    this.#open.set(outgoing, client);
    outgoing.on("close", () => this.#open.delete(outgoing));
    outgoing.socket?.setTimeout(heartbeatMs + streamStallMs); // disconnects a client that stops reading
    beginEvents(outgoing, RETRY_MS);
  }

  /**
   * Ends a stream of the client that has the most, if that makes the shares more equal. So one client may use all
   * streams, but can't keep others out. Returns false if no stream was ended.
   */
  #makeRoomFor(client: string): boolean {
    const shares = new Map<string, number>();
    let largest = { share: 0, stream: null as Outgoing | null };
    for (const [stream, owner] of this.#open) {
      const share = (shares.get(owner) ?? 0) + 1;
      shares.set(owner, share);
      if (share > largest.share) largest = { share, stream };
    }
    if (largest.stream === null || largest.share <= (shares.get(client) ?? 0) + 1) return false;
    this.#open.delete(largest.stream);
    largest.stream.destroy();
    return true;
  }
}

/** Sends the head of server-sent events. @param retryMs how long an `EventSource` waits before it connects again. */
export function beginEvents(outgoing: Outgoing, retryMs: number): void {
  outgoing.shouldKeepAlive = false;
  outgoing.writeHead(200, {
    "Content-Type": "text/event-stream",
    "Cache-Control": "no-store, no-transform", // compression would hold events back
    "X-Accel-Buffering": "no",
  });
  outgoing.write(`retry: ${retryMs}\n\n`);
}

/** Ends a response without waiting for its client to read. */
export function endNow(outgoing: Outgoing): void {
  outgoing.end();
  outgoing.destroy();
}

export function badLastEventId(id: string): HttpProblem {
  const message = `Last-Event-ID is ${JSON.stringify(id)}; send the id of an event of this service`;
  return new HttpProblem(400, "bad_last_event_id", message);
}
