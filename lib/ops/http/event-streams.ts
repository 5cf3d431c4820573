import {
  catchError,
  defer,
  EMPTY,
  exhaustMap,
  filter,
  fromEvent,
  interval,
  merge,
  repeat,
  type Subscription,
  takeUntil,
  takeWhile,
  tap,
} from "rxjs";
import type { EventType, RaftEvent } from "../../core/events.js";
import type { StreamItem } from "../../events/buffer.js";
import { recent, type RecentEvents } from "../../events/recent.js";
import { isEventType } from "../../events/text.js";
import { badParameter, choiceParam, type Exchange, HttpProblem, paramsOf } from "./exchange.js";
import type { OpsService } from "./handler.js";
import { refuseStream } from "./server-sent-events.js";
import { badLastEventId, drained, endNow, shutdownOf, StreamPool } from "./stream-pool.js";

/**
 * `GET /events`: the node's events as server-sent events.
 *
 * All clients read from one bounded history of recent events, each at its own pace, so there are no per-client queues.
 * If a client falls so far behind that the history drops its unread events, it gets an `EventsMissed` with the missing
 * range. A client that stops reading is disconnected.
 *
 * With `?metrics=true`, a client can track the node's metrics. It gets a `CurrentState` with the full metrics at the
 * start and after each gap, and updates the metrics from the events that follow.
 *
 * When the history drops an important event, such as an election, the event moves to a second buffer, the summary. The
 * summary is replayed only to clients with `?metrics=true`.
 */
export class EventStreams {
  readonly #history: RecentEvents;
  /**
   * The history records events only while it has a subscriber, so this subscription keeps it recording when no client
   * is connected. The subscription closes when the node's events end, or after `end()`.
   */
  readonly #recording: Subscription;
  readonly #open: StreamPool;
  readonly #run: Pick<RaftEvent, "nodeId" | "runId">;
  #endsWithServer = true;

  constructor(private readonly service: Pick<OpsService, "node" | "limits" | "access" | "onError">) {
    const { node, limits } = service;
    this.#open = new StreamPool("event streams", limits.maxEventStreams, limits);
    this.#history = recent(node, limits.maxBufferedEvents, {
      maxBytes: limits.maxBufferedEventBytes,
      maxSummaryBytes: limits.maxEventSummaryBytes,
    });
    this.#recording = this.#history.pipe(catchError(() => EMPTY)).subscribe();
    const { nodeId, runId } = node.metrics.value;
    this.#run = { nodeId, runId };
  }

  /** The number of open streams. */
  get count(): number {
    return this.#open.size;
  }

  /** Keeps the streams open while the HTTP server shuts down, so that clients see the node stop. */
  outliveServer(): void {
    this.#endsWithServer = false;
  }

  /** Ends every stream once its remaining events are sent. */
  end(): void {
    this.#history.close();
  }

  /** Starts a stream for a client. @throws {HttpProblem} when the request is wrong or too many streams are open. */
  open(exchange: Exchange): void {
    const { incoming, outgoing, query } = exchange;
    const { node, limits, access, onError } = this.service;
    const { heartbeatMs } = limits;
    const params = paramsOf(query, ["type", "since", "metrics"]);
    const types = typesOf(params.get("type"));
    const since = choiceParam(params, "since", ["start", "now"], "now");
    const hasMetrics = choiceParam(params, "metrics", ["true", "false"], "false") === "true";
    if (hasMetrics && types !== null)
      throw badParameter("metrics=true needs all kinds of event; remove the parameter type");
    const lastEventId = exchange.header("last-event-id") ?? "";
    let position = this.#positionOf(lastEventId, since);
    // A client that is owed a `CurrentState` gets its new id with it. It would resume without one otherwise.
    const isStateOwed = hasMetrics && (lastEventId === "" || position === null);
    this.#open.begin(exchange, isStateOwed ? lastEventId : this.#idOf(position));

    const send = (item: StreamItem): void => {
      // `position` becomes the message's id, from which a client resumes. With `?metrics=true`, a gap is sent as an
      // `EventsMissed` and then a `CurrentState`, and only the `CurrentState` advances `position`. If `EventsMissed`
      // advanced it, a client that reconnected between the two messages would never get the `CurrentState`.
      if (item.type !== "EventsMissed") position = item.seq;
      else if (!hasMetrics) position = item.to;
      const isWanted =
        item.type === "CurrentState" ? hasMetrics : item.type === "EventsMissed" || (types?.has(item.type) ?? true);
      if (isWanted) outgoing.write(this.#frame(item, position));
    };
    const metrics = node.metrics.value;
    if (lastEventId === "" && since === "now") send({ type: "CurrentState", seq: metrics.seq, metrics });

    // Writes events until the socket is full, and continues from `position` once it has drained.
    const events = defer(() =>
      hasMetrics ? this.#history.summarizedSince(position) : this.#history.since(position ?? 0),
    ).pipe(
      catchError(() => EMPTY), // the node has failed, and its last events say why
      tap(send),
      takeWhile(({ type }) => type === "EventsMissed" || !outgoing.writableNeedDrain),
      repeat({ delay: (count) => (outgoing.writableNeedDrain ? drained(outgoing, count) : EMPTY) }),
      tap({ complete: () => outgoing.end() }),
    );
    // The heartbeat also moves the client's Last-Event-ID past events that the `type` filter has removed.
    const heartbeats = interval(heartbeatMs).pipe(
      exhaustMap(() => access.require("read", exchange)),
      filter(() => !outgoing.writableNeedDrain && !outgoing.writableEnded),
      tap(() => outgoing.write(`: heartbeat\nid: ${this.#idOf(position)}\n\n`)),
    );
    const shutdown = shutdownOf(
      incoming.socket,
      (isServerClosing) => this.#recording.closed || (this.#endsWithServer && isServerClosing),
    );
    merge(events, heartbeats)
      .pipe(takeUntil(merge(fromEvent(outgoing, "close"), shutdown)))
      .subscribe({
        complete: () => endNow(outgoing),
        error: (error: unknown) => {
          endNow(outgoing);
          if (!(error instanceof HttpProblem)) onError(error, "GET /events");
        },
      });
  }

  /**
   * Returns the sequence number after which the stream begins, or null to replay everything since the node started.
   * Also returns null if `lastEventId` dates from before a restart of the node.
   */
  #positionOf(lastEventId: string, since: "start" | "now"): number | null {
    const { seq } = this.service.node.metrics.value;
    if (lastEventId === "") return since === "start" ? null : seq;
    const match = /^([\x21-\x7e]{1,128}):(\d{1,15})$/.exec(lastEventId);
    if (match === null) throw badLastEventId(lastEventId);
    return match[1] === this.#run.runId ? Math.min(Number(match[2]), seq) : null;
  }

  #frame(item: StreamItem, seq: number | null): string {
    const data = item.type === "EventsMissed" ? { ...item, ...this.#run } : item;
    return `id: ${this.#idOf(seq)}\nevent: ${item.type}\ndata: ${JSON.stringify(data)}\n\n`;
  }

  #idOf(seq: number | null): string {
    return `${this.#run.runId}:${seq ?? 0}`;
  }
}

/** Readers of `/events` take each message for an event of the node, so a postponed stream gives its reason in a comment. */
export function refuseEvents(exchange: Exchange, problem: HttpProblem): void {
  refuseStream(exchange, problem, () => `: ${problem.body}\n`);
}

/** @throws {HttpProblem} 400 */
function typesOf(list: string | undefined): ReadonlySet<EventType> | null {
  if (list === undefined) return null;
  const types = list.split(",");
  const unknown = types.find((name) => !isEventType(name));
  if (unknown !== undefined) throw badParameter(`${JSON.stringify(unknown)} in "?type=" is not a kind of event`);
  return new Set(types.filter(isEventType));
}
