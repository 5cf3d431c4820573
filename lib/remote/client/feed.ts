import {
  connect,
  defer,
  EMPTY,
  filter,
  finalize,
  map,
  merge,
  type Observable,
  of,
  repeat,
  scan,
  startWith,
  switchMap,
  take,
  takeUntil,
  tap,
  throwError,
} from "rxjs";
import { TransportError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { after } from "../../base/waits.js";
import type { LogIndex } from "../../core/entry.js";
import type { Link } from "../member/protocol.js";
import type { Received } from "./frames.js";
import type { Departure, Links } from "./links.js";
import type { Origin, Replica } from "./replica.js";
import { failedRenewals, missedLists } from "./stream-upkeep.js";
import { BUFFERED_MS, POLL_MS, SILENCE_MS } from "./tuning.js";

/** The member works, but another may have a query that this one lacks. */
export class MissingQueryError extends TransportError {}

/** Keeps a replica up to date through one link: by a stream if possible, and otherwise by polling. */
export class Feed {
  /** `receiving`: a frame has arrived in part. `none`: the views come by polling, or not at all. */
  stream: "none" | "waiting" | "receiving" = "none";

  constructor(
    private readonly replica: Replica,
    private readonly links: Links,
    private readonly clock: Clock,
  ) {}

  /** Emits whenever a member confirms the view. Errors when the link fails or falls silent, and never completes. */
  through(link: Link): Observable<Link> {
    const silence = after(SILENCE_MS, this.clock).pipe(
      switchMap(() => throwError(() => new TransportError(`no sign of life for ${SILENCE_MS} ms`))),
    );
    const streams = this.links.request((departure) => this.#streamed(link, departure)).pipe(repeat());
    return (link.mayStream ?? of(true)).pipe(
      switchMap((mayStream) => (mayStream ? streams : this.#polled(link, 0))),
      startWith(false),
      switchMap((isConfirmed) => (isConfirmed ? silence.pipe(startWith(link)) : silence)),
    );
  }

  /**
   * Opens a stream for what is wanted now. Emits at each sign of life, with true once a view has arrived. Completes when
   * the stream no longer brings what is wanted.
   */
  #streamed(link: Link, { identity, ...departure }: Departure): Observable<boolean> {
    const { replica, links, clock } = this;
    const { body, reader, floor } = replica.request();
    const { edition } = replica.queries.list;
    const origin: Origin = { renewal: departure.serial, ...departure };
    const onRenewing = ({ serial }: Departure): void => {
      origin.renewal = serial;
      if (this.stream === "waiting") replica.requireTrust(origin);
    };
    const parts = { links, link, clock, idOf: () => reader.greeting?.stream, onRenewing };
    let last: Received | null = null;
    const arrivals = link.frames(body.following, identity).pipe(
      tap((bytes) => (this.stream = bytes === null ? "receiving" : "waiting")),
      finalize(() => (this.stream = "none")),
      scan((before: Received | null, bytes) => (bytes ? replica.sharing(reader.after(before, bytes)) : before), null),
      tap((received) => {
        if (last === null) links.user.check(reader.greeting?.user, identity);
        if (received === null || received === last) return;
        this.#show(received, last === null ? floor : 0, origin);
        last = received;
      }),
      map((received) => received !== null),
    );
    const otherGrants = replica.superseded.pipe(filter((serial) => origin.serial < serial));
    return arrivals.pipe(
      connect((signs) => {
        // On a slow link, a new stream would begin the frame that is arriving all over again.
        const betweenFrames = signs.pipe(
          startWith(null),
          filter(() => this.stream !== "receiving"),
          take(1),
        );
        const missedList = signs.pipe(
          filter(Boolean),
          take(1),
          switchMap(() => missedLists(replica.queries, edition, parts)),
        );
        const misses = merge(failedRenewals(parts), missedList);
        const polls = signs.pipe(
          startWith(false),
          switchMap((hasBegun) => (hasBegun ? EMPTY : this.#polled(link, BUFFERED_MS))),
        );
        return merge(signs, polls).pipe(takeUntil(merge(misses.pipe(switchMap(() => betweenFrames)), otherGrants)));
      }),
    );
  }

  /** Fetches the view again and again. Emits false while one arrives, and then true. */
  #polled(link: Link, delayMs: number): Observable<boolean> {
    const { replica, clock } = this;
    const polls = defer(() => this.#poll(link)).pipe(
      repeat({ delay: () => merge(after(POLL_MS, clock), replica.queries.changes) }),
    );
    return after(delayMs, clock).pipe(
      tap(() => (this.stream = "none")),
      switchMap(() => polls),
    );
  }

  #poll(link: Link): Observable<boolean> {
    const { body, reader, floor } = this.replica.conditionalRequest();
    return this.links.ask(link, { type: "read", isPoll: true, timeoutMs: SILENCE_MS - BUFFERED_MS, ...body }).pipe(
      tap((reply) => {
        if (!reply?.value) return;
        const received = this.replica.sharing(reader.after(null, reply.value as Uint8Array));
        if (received !== null) this.#show(received, floor, reply);
      }),
      map((reply) => reply !== null),
    );
  }

  /** @throws {MissingQueryError} */
  #show(received: Received, floor: LogIndex, origin: Origin): void {
    if (this.replica.show(received, floor, origin)) throw new MissingQueryError("the member lacks a query");
  }
}
