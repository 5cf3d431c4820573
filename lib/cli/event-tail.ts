import { defer, mergeMap, type Observable, retry, tap, throwError, timeout } from "rxjs";
import type { RaftEvent } from "../core/events.js";
import type { EventsMissed } from "../events/buffer.js";
import { type Batch, NodeClient } from "../remote/watch/node-client.js";
import { type ClientCredentials, fetchWith } from "./http-client.js";

/** An item of a stream without `?metrics=true`. */
export type TailItem = RaftEvent | (EventsMissed & Pick<RaftEvent, "nodeId" | "runId">);

/** The server sends a heartbeat every 15 s. After two missing heartbeats, the connection counts as lost. */
export const SILENCE_MS = 40_000;
const RETRY_MS = 500;

/** The events of the one node at `url`. After a lost connection or a restart, they continue with the next event. */
export function tailEvents(url: string, query: string, credentials: ClientCredentials = {}): Observable<TailItem> {
  return defer(() => {
    let lastEventId = "";
    return defer(() => eventsOf(url, query, lastEventId, credentials)).pipe(
      tap(({ id }) => (lastEventId = id)),
      retry({ delay: RETRY_MS }),
      mergeMap(({ items }) => items as readonly TailItem[]),
    );
  });
}

/** Like `NodeClient.events`, but with the command's credentials, and with a limit for silence. */
export function eventsOf(
  url: string,
  query: string,
  lastEventId: string,
  credentials: ClientCredentials,
  node?: string,
): Observable<Batch> {
  const client = new NodeClient(url, { node, fetch: fetchWith(credentials) });
  const silence = (): Error => new Error(`no data arrived for ${SILENCE_MS / 1000} s`);
  return client.events(query, lastEventId).pipe(timeout({ each: SILENCE_MS, with: () => throwError(silence) }));
}
