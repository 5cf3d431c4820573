/**
 * Over HTTP/1.1, a browser has six connections to an origin, for all its tabs. A stream or a wait for a lock keeps one of
 * them, and once all are kept, every other request to that origin hangs. So a store that gets no place here polls.
 */
import {
  BehaviorSubject,
  catchError,
  combineLatest,
  defer,
  distinctUntilChanged,
  EMPTY,
  exhaustMap,
  finalize,
  map,
  type Observable,
  of,
  race,
  startWith,
  Subject,
  switchMap,
} from "rxjs";
import { after } from "../../base/waits.js";
import { clientClock, hasFewConnections, isPage } from "./page.js";
import { STUCK_MS, YIELD_MS } from "./tuning.js";

/** For one page and one origin. Two connections remain for short requests. */
const PLACES = { stream: 3, wait: 1 };

interface Place {
  readonly origin: string;
  readonly kind: keyof typeof PLACES;
}

/** Who keeps a connection or wants one, the oldest first. The connections belong to the page, so all its stores share this. */
const queue = new BehaviorSubject<readonly Place[]>([]);

/** One link's share of the connections. Outside a page, and over HTTP/2, it has as many as it wants. */
export class ConnectionShare {
  /** Emits whether the link may have a stream. A subscription holds its place in the queue. */
  readonly mayStream: Observable<boolean> = defer(() => {
    if (!hasFewConnections(this.origin)) return of(true);
    const place = enter(this.origin, "stream");
    return combineLatest([queue, this.#isYielding()]).pipe(
      map(([, isYielding]) => !isYielding && isAdmitted(place)),
      distinctUntilChanged(),
      finalize(() => leave(place)),
    );
  });
  readonly #checks = new Subject<void>();
  /** The signs of life of the requests that are under way, the oldest first. */
  readonly #line = new Set<() => void>();

  /** @param hello makes a short request. */
  constructor(
    private readonly origin: string,
    private readonly hello: Observable<unknown>,
  ) {}

  /** Runs `work`, which keeps a connection for long. Returns null instead if there is none to spare. */
  tryToWait<T>(work: () => Promise<T>): Promise<T> | null {
    if (!hasFewConnections(this.origin)) return work();
    const place = enter(this.origin, "wait");
    if (isAdmitted(place)) return work().finally(() => leave(place));
    leave(place);
    return null;
  }

  /** A browser queues the requests that find no connection. So the response to an earlier one is a sign of life. */
  async inLine<T>(responding: Promise<T>, onLife?: () => void): Promise<T> {
    const own = (): void => onLife?.();
    if (isPage()) this.#line.add(own);
    try {
      const response = await responding;
      const line = [...this.#line];
      for (const later of line.slice(line.indexOf(own) + 1)) later();
      return response;
    } finally {
      this.#line.delete(own);
    }
  }

  /** No page knows how many connections other windows keep. This gives up the stream if none is left. */
  check(): void {
    this.#checks.next();
  }

  #isYielding(): Observable<boolean> {
    const answered = this.hello.pipe(
      map(() => false),
      catchError(() => of(false)), // a refusal has had a connection too
    );
    const isStuck = race(answered, after(STUCK_MS, clientClock).pipe(map(() => true)));
    const yielding = after(YIELD_MS, clientClock).pipe(
      map(() => false),
      startWith(true),
    );
    return this.#checks.pipe(
      exhaustMap(() => isStuck.pipe(switchMap((stuck) => (stuck ? yielding : EMPTY)))),
      startWith(false),
    );
  }
}

function enter(origin: string, kind: Place["kind"]): Place {
  const place = { origin, kind };
  queue.next([...queue.value, place]);
  return place;
}

function leave(place: Place): void {
  queue.next(queue.value.filter((other) => other !== place));
}

function isAdmitted(place: Place): boolean {
  const rivals = queue.value.filter(({ origin, kind }) => origin === place.origin && kind === place.kind);
  return rivals.indexOf(place) < PLACES[place.kind];
}
