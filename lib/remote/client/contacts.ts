import {
  catchError,
  combineLatest,
  defer,
  distinctUntilChanged,
  EMPTY,
  filter,
  finalize,
  from,
  ignoreElements,
  map,
  merge,
  Observable,
  of,
  race,
  repeat,
  retry,
  startWith,
  switchMap,
  take,
  tap,
  throttle,
  throwError,
} from "rxjs";
import { Interruption } from "../../base/call.js";
import { AccessError, OutdatedError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { backoffMs, after } from "../../base/waits.js";
import type { ClockAndRandom } from "../../store/coordination/clock-and-random.js";
import type { Link } from "../member/protocol.js";
import { type Feed, MissingQueryError } from "./feed.js";
import type { Links } from "./links.js";
import { HELLO_POLICY } from "./policies.js";
import type { Replica, Shown } from "./replica.js";
import { StreamRetries } from "./stream-retries.js";
import {
  CREDENTIALS_MS,
  FIRST_PROBE_PAUSE_MS,
  MAX_PROBE_PAUSE_MS,
  RESUMED_PATIENCE_MS,
  STREAM_PAUSE_AFTER_ANSWER_MS,
} from "./tuning.js";

/** The link that keeps a store live, or why there is none. */
export type Contact = Link | string;

export interface ContactSettings extends ClockAndRandom {
  readonly hasState: boolean;
  readonly requestTimeoutMs: number;
  /** Emits false while the page is hidden, and true otherwise. Default: always true. */
  readonly isShown?: Observable<boolean>;
  /** Its timers don't keep the process alive. Default: `clock`. */
  readonly backgroundClock?: Pick<Clock, "schedule">;
}

interface ContactParts extends ContactSettings {
  readonly links: Links;
  readonly replica: Replica;
  readonly feed: Feed;
}

/**
 * The loop of a remote store. While it is subscribed, it gets what the replica wants from one member after another, and
 * emits where that has come from. Errors if the members refuse the state for good.
 */
export function contacts(parts: ContactParts): Observable<Contact> {
  const { replica, isShown = of(true) } = parts;
  const shownAtStart = replica.shown.value;
  const sources = {
    calls: ofCalls(parts),
    // A browser has only six connections to a server, for all its tabs.
    hidden: of("the page is hidden"),
    feed: defer(() => ofFeed(parts, shownAtStart)),
  };
  const changes = merge(replica.published, replica.queries.changes).pipe(startWith(null));
  return combineLatest([isShown, changes]).pipe(
    map(([isVisible]) => (!replica.isWanted ? "calls" : isVisible || !replica.isComplete ? "feed" : "hidden")),
    distinctUntilChanged(),
    switchMap((source) => sources[source]),
  );
}

/** A store that follows nothing is live while its calls are answered. Once they are not, it probes until a member is back. */
function ofCalls({ links, replica, clock, random, backgroundClock = clock }: ContactParts): Observable<Contact> {
  const pause = (failures: number): Observable<void> =>
    after(backoffMs(FIRST_PROBE_PAUSE_MS, MAX_PROBE_PAUSE_MS, failures) * (0.5 + random() / 2), backgroundClock);
  const hello = defer(() => {
    const signal = new Interruption();
    const deadline = clock.now() + CREDENTIALS_MS;
    const attempt = { timeoutMs: HELLO_POLICY.attemptMs, deadline, signal, identify: links.identifyStore };
    const answer = links.call("hello", { needsLeader: true }, attempt);
    return from(answer).pipe(finalize(() => signal.abort(null)));
  });
  // After a logout, streams whose subscribers have left must forget their values too.
  const forget = (error: unknown): void => {
    if (error instanceof AccessError && !replica.isWanted) replica.refuse(error);
  };
  const probe = hello.pipe(tap({ error: forget }), retry({ delay: (_, failures) => pause(failures) }));
  // The call that has failed may be that of a visitor with a bad token, so the store's own credentials decide.
  const checks = links.suspicions.pipe(
    filter(() => links.answering.value !== null),
    throttle(() => after(MAX_PROBE_PAUSE_MS, backgroundClock), { trailing: true }),
    switchMap(() => hello.pipe(catchError(() => EMPTY))), // `answering` tells of a failure
    ignoreElements(),
  );
  return merge(links.answering, checks).pipe(
    distinctUntilChanged(),
    switchMap((link) =>
      link
        ? of(link)
        : pause(0).pipe(
            switchMap(() => probe),
            ignoreElements(),
            startWith(links.diagnose()),
          ),
    ),
  );
}

function ofFeed(parts: ContactParts, shownAtStart: Shown | null): Observable<Contact> {
  const { links, replica, feed } = parts;
  const { queries } = replica;
  const retries = new StreamRetries(links.count, parts);
  const answered = after(STREAM_PAUSE_AFTER_ANSWER_MS, parts.clock).pipe(
    switchMap(() => links.answering),
    filter(Boolean),
    take(1),
  );
  const failOver = (link: Link, error: unknown): Observable<Contact> => {
    // A member that knows no queries may still show the view.
    if (error instanceof OutdatedError && queries.followed.size > 0)
      return queries.show(() => ({ error })) ? failOver(link, new MissingQueryError(error.message)) : EMPTY;
    links.noteFailure(link, error);
    // A program that follows only while it is live would begin its search for the query anew, without end.
    if (error instanceof MissingQueryError)
      return after(retries.after(error, 0) ?? 0, parts.clock).pipe(ignoreElements());
    links.answering.next(null);
    // `connect` tells at once that its token or its URL is wrong.
    const firstPatienceMs = replica.refusal === null ? 0 : RESUMED_PATIENCE_MS;
    const pauseMs = retries.after(
      error,
      replica.shown.value === shownAtStart ? firstPatienceMs : parts.requestTimeoutMs,
    );
    if (pauseMs === null && parts.hasState) return throwError(() => error);
    if (pauseMs === null) replica.refuse(error); // the store's calls may still work
    return race(after(pauseMs ?? 0, parts.clock), answered).pipe(ignoreElements(), startWith(links.diagnose()));
  };
  // The loop may have begun in the context of the visitor who was refused, so it goes on in that of `connect`.
  const rest = (ms: number): Observable<never> =>
    new Observable((subscriber) =>
      links.user.context.runInAsyncScope(() => after(ms, parts.clock).pipe(ignoreElements()).subscribe(subscriber)),
    );
  return defer(() => {
    const { restMs } = links.user;
    if (restMs > 0) return rest(restMs);
    const link = links.current;
    return feed.through(link).pipe(
      tap(() => {
        retries.noteSuccess();
        links.noteSuccess(link);
      }),
      catchError((error: unknown) => failOver(link, links.meaningOf(error))),
    );
  }).pipe(repeat());
}
