/**
 * Keeps an open stream fit: renews its rights, and gives it each new list of queries. These calls are only a shortcut,
 * because a balancer may lead them to a member without the stream. If they fail, a new stream does the same job.
 */
import {
  catchError,
  defer,
  EMPTY,
  filter,
  first,
  map,
  merge,
  type Observable,
  of,
  race,
  repeat,
  startWith,
  switchMap,
} from "rxjs";
import { TransportError } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import type { Clock } from "../../base/ports.js";
import { after } from "../../base/waits.js";
import { type Call, type Link, RENEWAL_MS } from "../member/protocol.js";
import type { Departure, Links } from "./links.js";
import type { RemoteQueries } from "./remote-queries.js";
import { RENEWAL_PAUSE_AFTER_FAILURE_MS, RENEWAL_PAUSE_AFTER_MISS_MS, UPKEEP_MS } from "./tuning.js";

export interface UpkeepParts {
  readonly links: Links;
  readonly link: Link;
  readonly clock: Clock;
  /** The id in the stream's greeting; undefined until that has arrived. */
  readonly idOf: () => string | undefined;
  /** Hears of each renewal when it leaves, because a frame with its grant may overtake its answer. */
  readonly onRenewing: (departure: Departure) => void;
}

/** For how long a renewal is tried. The member ends the stream a whole `RENEWAL_MS` after the first try. */
const RENEWING_MS = (2 / 3) * RENEWAL_MS;

/** Renews a stream again and again. Emits if that fails. */
export function failedRenewals(parts: UpkeepParts): Observable<unknown> {
  const { clock, idOf } = parts;
  const againIn = (ms: number): Observable<boolean> => after(ms, clock).pipe(switchMap(() => isRenewed));
  const isRenewed: Observable<boolean> = defer(() =>
    isTaken({ type: "renew", timeoutMs: 2 * UPKEEP_MS, stream: idOf() }, parts),
  ).pipe(
    switchMap((taken) => (taken ? of(true) : againIn(RENEWAL_PAUSE_AFTER_MISS_MS))),
    catchError((error: unknown) => (judge(error) === "again" ? againIn(RENEWAL_PAUSE_AFTER_FAILURE_MS) : of(false))),
  );
  return after(RENEWAL_MS, clock).pipe(
    switchMap(() => race(isRenewed, after(RENEWING_MS, clock))),
    repeat(),
    filter((renewed) => renewed !== true),
  );
}

/** Tells the member of each list of queries after `edition`. Emits if a list has not reached the stream. */
export function missedLists(queries: RemoteQueries, edition: number, parts: UpkeepParts): Observable<unknown> {
  return queries.changes.pipe(
    startWith(null),
    map(() => queries.list),
    switchMap((list) => {
      if (list.edition === edition) return EMPTY;
      return isTaken({ type: "follow", timeoutMs: UPKEEP_MS, stream: parts.idOf(), ...list }, parts).pipe(
        catchError(() => of(false)), // the new stream reports a failure that lasts
        filter((taken) => !taken),
      );
    }),
  );
}

/** Emits whether the call has met the stream's member. */
function isTaken(call: Call, { links, link, clock, onRenewing }: UpkeepParts): Observable<boolean> {
  return merge(
    links.ask(link, call, call.type === "renew" ? onRenewing : undefined),
    after(call.timeoutMs, clock),
  ).pipe(
    first((reply) => reply !== null),
    map((reply) => {
      if (reply === undefined) throw new TransportError(`no answer within ${call.timeoutMs} ms`);
      return reply.value === true;
    }),
  );
}
