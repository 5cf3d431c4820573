import type { EventType } from "../core/events.js";
import { bufferEvents, recent, type RecentEvents, type StreamItem } from "../node/event-buffers.js";
import { isEventType } from "../node/event-text.js";
import { badParameter, choiceParam, type Exchange, paramsOf, HttpProblem } from "./exchange.js";
import type { KvNode } from "./kv-server.js";
import type { HttpLimits } from "./limits.js";
import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { filter, fromEvent, interval, merge, takeUntil, tap } from "rxjs";

/** How long a client should wait before it connects again after a lost connection. */
const RETRY_MS = 500;

type SentItem = Exclude<StreamItem, { type: "CurrentState" }>;

/**
 * `GET /events`: the node's events as server-sent events.
 *
 * Each client reads at its own pace. Events wait for a slow client in a bounded queue. When the queue overflows, the
 * client gets an `EventsMissed` with the range of the lost events. A client that stops reading is disconnected.
 */
export class EventStreams {
  readonly #history: RecentEvents;
  readonly #open = new Set<ServerResponse>();
  readonly #nodeId: string;
  readonly #runId: string;

  constructor(
    private readonly node: KvNode,
    private readonly limits: HttpLimits,
  ) {
    this.#history = recent(node, limits.maxBufferedEvents);
    const { nodeId, runId } = node.metrics.value;
    this.#nodeId = nodeId;
    this.#runId = runId;
  }

  /** The number of open streams. */
  get count(): number {
    return this.#open.size;
  }

  /** Ends every stream once the events in its queue are sent. */
  end(): void {
    this.#history.close();
  }

  /** Starts a stream for a client. @throws {HttpProblem} when the request is wrong or too many streams are open. */
  open({ incoming, outgoing, query }: Exchange): void {
    const { maxEventStreams, maxBufferedEvents, heartbeatMs, streamStallMs } = this.limits;
    const params = paramsOf(query, ["type", "since"]);
    const types = typesOf(params.get("type"));
    const since = choiceParam(params, "since", ["start", "now"], "now");
    let position = this.#positionOf(incoming.headers["last-event-id"]?.toString() ?? "", since);
    if (this.#open.size >= maxEventStreams)
      throw new HttpProblem(503, "overloaded", `${maxEventStreams} event streams are already open; retry later`, {
        "Retry-After": "5",
      });

    this.#open.add(outgoing);
    outgoing.on("close", () => this.#open.delete(outgoing));
    outgoing.shouldKeepAlive = false;
    outgoing.socket?.setTimeout(heartbeatMs + streamStallMs); // disconnects a client that stops reading
    outgoing.writeHead(200, {
      "Content-Type": "text/event-stream",
      "Cache-Control": "no-store",
      "X-Accel-Buffering": "no",
    });
    outgoing.write(`retry: ${RETRY_MS}\n\n`);

    const events = this.#history.since(position).pipe(
      filter((item): item is SentItem => item.type !== "CurrentState"),
      tap((item) => (position = item.type === "EventsMissed" ? item.to : item.seq)),
      filter(({ type }) => types === null || type === "EventsMissed" || types.has(type)),
      bufferEvents((batch) => this.#write(batch, outgoing), { capacity: maxBufferedEvents, onOverflow: "dropOldest" }),
    );
    // The heartbeat also moves the client's Last-Event-ID past events that the `type` filter has removed.
    const heartbeat = interval(heartbeatMs).pipe(
      filter(() => !outgoing.writableNeedDrain),
      tap(() => outgoing.write(`: heartbeat\nid: ${this.#idOf(position)}\n\n`)),
    );
    const isClosed = fromEvent(outgoing, "close");
    const end = (): void => void outgoing.end();
    merge(events.pipe(tap({ complete: end, error: end })), heartbeat)
      .pipe(takeUntil(isClosed))
      .subscribe({ error: () => undefined });
  }

  /**
   * Returns the `seq` after which the stream begins. If the client's last event is from an earlier run of the node, the
   * stream begins with the first event of this run.
   */
  #positionOf(lastEventId: string, since: "start" | "now"): number {
    const { seq } = this.node.metrics.value;
    if (lastEventId === "") return since === "start" ? 0 : seq;
    const match = /^([\x21-\x7e]{1,128}):(\d{1,15})$/.exec(lastEventId);
    if (match === null)
      throw new HttpProblem(
        400,
        "bad_last_event_id",
        `Last-Event-ID is ${JSON.stringify(lastEventId)}; send the id of an event of this service`,
      );
    return match[1] === this.#runId ? Math.min(Number(match[2]), seq) : 0;
  }

  /** Sends a batch. Resolves when the socket can take more data. */
  async #write(items: readonly SentItem[], outgoing: ServerResponse): Promise<void> {
    for (const item of items) if (!outgoing.write(this.#frame(item))) await once(outgoing, "drain");
  }

  #frame(item: SentItem): string {
    const [seq, data] =
      item.type === "EventsMissed"
        ? [item.to, { ...item, nodeId: this.#nodeId, runId: this.#runId }]
        : [item.seq, item];
    return `id: ${this.#idOf(seq)}\nevent: ${item.type}\ndata: ${JSON.stringify(data)}\n\n`;
  }

  #idOf(seq: number): string {
    return `${this.#runId}:${seq}`;
  }
}

/** @throws {HttpProblem} 400 */
function typesOf(list: string | undefined): ReadonlySet<EventType> | null {
  if (list === undefined) return null;
  const types = list.split(",");
  const unknown = types.find((name) => !isEventType(name));
  if (unknown !== undefined) throw badParameter(`${JSON.stringify(unknown)} in "?type=" is not a kind of event`);
  return new Set(types.filter(isEventType));
}
