import { setImmediate } from "node:timers/promises";
import { exhaustMap, filter, fromEvent, interval, type Observable, skip, takeUntil } from "rxjs";
import { tokenHashOf } from "./access.js";
import { type Exchange, HttpProblem } from "./exchange.js";
import type { OpsLimits } from "./limits.js";
import type { HttpSocket, Outgoing } from "./messages.js";
import { beginEvents } from "./server-sent-events.js";

/** How long a client should wait before it connects again after a lost connection. */
const RETRY_MS = 500;
/**
 * How often a stream checks whether the HTTP server is closing or the node has stopped. The stream can't wait for the
 * server's `close` event instead: that event comes only after all connections have ended, including the stream's own.
 */
const END_CHECK_MS = 500;
/** A stream yields to the event loop after filling its socket's buffer this many times. */
const DRAINS_PER_TURN = 4;

/** With this header, a client asks for a comment every `PULSE_MS`, to tell a frozen node from a quiet one. */
export const PULSE_HEADER = "rxraft-pulse";
export const PULSE_MS = 1_000;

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

  /** Sends the head of a stream that begins after `id`. @throws {HttpProblem} 503 when too many streams are open. */
  begin({ incoming, outgoing }: Exchange, id: string): void {
    const { heartbeatMs, streamStallMs } = this.limits;
    const client = tokenHashOf(incoming) ?? incoming.socket.remoteAddress ?? "";
    if (this.#open.size >= this.maxStreams && !this.#makeRoomFor(client))
      throw new HttpProblem(503, "overloaded", `${this.maxStreams} ${this.name} are already open; retry later`, {
        "Retry-After": "5",
      });
    this.#open.set(outgoing, client);
    outgoing.on("close", () => this.#open.delete(outgoing));
    outgoing.socket?.setTimeout(heartbeatMs + streamStallMs); // disconnects a client that stops reading
    if (incoming.headers[PULSE_HEADER] === "true") sendPulses(outgoing);
    beginEvents(outgoing, id, RETRY_MS);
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

function sendPulses(outgoing: Outgoing): void {
  outgoing.setHeader(PULSE_HEADER, "true"); // the client may expect pulses only now, because a proxy may drop its header
  interval(PULSE_MS)
    .pipe(
      filter(() => isWritable(outgoing)),
      takeUntil(fromEvent(outgoing, "close")),
    )
    .subscribe(() => outgoing.write(":\n\n"));
}

export function isWritable({ writableNeedDrain, writableEnded, destroyed, socket }: Outgoing): boolean {
  return !writableNeedDrain && !writableEnded && !destroyed && socket?.destroyed === false;
}

/**
 * Emits when a stream must end, such as when the HTTP server is closing. An open stream would keep `server.close()`
 * waiting for ever. `skip(1)` waits for one more check, so that the client can read the last events.
 */
export function shutdownOf(
  { server }: HttpSocket,
  mustEnd: (isServerClosing: boolean) => boolean,
): Observable<unknown> {
  const isListening = (): boolean => server?.listening === true;
  const wasListening = isListening(); // false for a server that gets its connections from another process
  return interval(END_CHECK_MS).pipe(
    filter(() => mustEnd(wasListening && !isListening())),
    skip(1),
  );
}

/**
 * Emits when the socket has drained. `count` is the number of times that the stream has filled the socket so far.
 *
 * With a fast client, `drain` fires before the event loop gets to run. So after every few drains, this function waits
 * for `setImmediate` before it emits. Without yielding, replaying the history to one client blocked a leader on a busy
 * machine for 770 ms.
 */
export function drained(outgoing: Outgoing, count: number): Observable<unknown> {
  const drains = fromEvent(outgoing, "drain");
  return count % DRAINS_PER_TURN === 0 ? drains.pipe(exhaustMap(() => setImmediate())) : drains;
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
