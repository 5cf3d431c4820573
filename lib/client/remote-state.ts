import {
  BehaviorSubject,
  catchError,
  combineLatest,
  defer,
  distinctUntilChanged,
  EMPTY,
  endWith,
  filter,
  finalize,
  first,
  ignoreElements,
  map,
  merge,
  NEVER,
  type Observable,
  of,
  repeat,
  scan,
  share,
  startWith,
  Subject,
  type Subscription,
  switchMap,
  takeUntil,
  tap,
  throwError,
} from "rxjs";
import { Interruption } from "../base/call.js";
import { messageOf, OutdatedError, TransportError } from "../base/errors.js";
import type { Limits } from "../base/limits.js";
import { after, pause } from "../base/waits.js";
import type { Attempt } from "../coordination/coordinator.js";
import { fieldsOf } from "../coordination/fields.js";
import { persist } from "../coordination/retrying.js";
import type { Surroundings } from "../coordination/surroundings.js";
import type { LogIndex } from "../core/entry.js";
import { patchBetween, patched } from "../codec/patch.js";
import type { EventStream } from "../events/stream.js";
import type { Calls, Link } from "../remote/protocol.js";
import { fromWire } from "../remote/wire-errors.js";
import { type Question, withoutQueries } from "../store/queries/question.js";
import { FrameReader, type Received } from "./frames.js";
import { answerTo, type Links, TOO_SLOW } from "./links.js";
import type { RemoteFold } from "./remote-fold.js";
import { RemoteQueries } from "./remote-queries.js";
import { renewedFrames } from "./renewals.js";
import { StreamRetries } from "./stream-retries.js";

/** A view, and the index of the last action in its state. */
export interface Shown {
  readonly index: LogIndex;
  readonly view: unknown;
}

/** The link that keeps the store live, or why there is none. */
type Contact = Link | string;

/** A link that is silent for this long has failed. */
const SILENCE_MS = 5_000;
/** If a stream brings no byte for this long before its first view is whole, a proxy may be holding it back. */
const BUFFERED_MS = 2_000;
const POLL_MS = 1_000;
const FOLLOW_MS = 2_000;
/** How long a `dispatch` waits for its stream, which may come from another member, before it fetches the view. */
const LATE_MS = 250;
const PATIENCE = { attemptMs: 3_000 };

/** Follows the view and the queries of a remote store, through one member after another. */
export class RemoteState {
  /** Null before the first view. It never ends. */
  readonly shown = new BehaviorSubject<Shown | null>(null);
  /** Completes when the store stops. Errors when the members refuse the client for good. */
  readonly ended = new Subject<never>();
  readonly queries: RemoteQueries;
  private readonly reader: FrameReader;
  private following: Subscription | null = null;
  /** `receiving`: a frame has arrived in part. `none`: the views come by polling, or not at all. */
  private stream: "none" | "waiting" | "receiving" = "none";
  /** That of the latest `ConnectionChanged`. */
  private member: string | null = null;
  private fetching: Promise<unknown> | null = null;
  private readonly stopped = new Interruption();

  constructor(
    private readonly links: Links,
    private readonly surroundings: Surroundings & { readonly requestTimeoutMs: number; readonly hasState: boolean },
    private readonly events: Pick<EventStream<RemoteFold>, "failures" | "outbox">,
  ) {
    this.queries = new RemoteQueries(links.count, { ended: this.ended, failures: events.failures });
    this.reader = new FrameReader((id) => this.queries.followed.all.some((query) => query.id === id));
  }

  private get isFollowing(): boolean {
    return this.following !== null && (this.surroundings.hasState || this.queries.followed.size > 0);
  }

  private get current(): Shown | null {
    return this.shown.value;
  }

  /** @param isWanted false while the page is hidden: a browser has only six connections to a server, for all its tabs. */
  follow(isWanted: Observable<boolean>): void {
    const { hasState } = this.surroundings;
    const { queries } = this;
    const sources = {
      unused: this.links.answering.pipe(map((link) => link ?? this.links.diagnose())),
      hidden: of("the page is hidden"),
      streaming: defer(() => this.throughAnyLink()),
    };
    this.following = combineLatest([isWanted, this.shown, queries.changes.pipe(startWith(null))])
      .pipe(
        map(([wanted, shown]) => {
          if (!hasState && queries.followed.size === 0) return "unused";
          return wanted || shown === null || queries.hasUnanswered ? "streaming" : "hidden";
        }),
        distinctUntilChanged(),
        switchMap((source) => sources[source]),
      )
      .subscribe({ next: (contact) => this.report(contact), error: (error: unknown) => this.end(error) });
  }

  /** Fetches the view once, and with it the answers of the followed queries. */
  async read(limits: Limits, request = this.readRequest(true)): Promise<unknown> {
    const floor = this.current?.index ?? 0;
    const bytes = await this.persistently("read", request, limits);
    const received = bytes && this.reader.after(null, bytes);
    if (received === null) return undefined;
    const view = this.sharing(received);
    if (this.isFollowing) this.show({ ...received, view, isWhole: false }, floor);
    return view;
  }

  async query(question: Question, limits: Limits): Promise<unknown> {
    return this.reader.valueAfter(undefined, await this.persistently("query", question, limits));
  }

  /** Emits once the view has `index`, or the store has stopped. Errors like `ended`. */
  reaching(index: LogIndex): Observable<unknown> {
    const views = this.shown.pipe(filter((shown) => shown !== null && shown.index >= index));
    return merge(views, this.ended.pipe(endWith(null)));
  }

  /** Resolves once the state includes the action at `index`, or when the limits are reached. Never rejects. */
  async include(index: LogIndex, limits: Limits): Promise<void> {
    const { clock } = this.surroundings;
    if (!this.isFollowing || (this.current?.index ?? 0) >= index) return;
    const done = new Interruption();
    const finish = (): void => done.abort(null);
    const watch = this.reaching(index).subscribe({ next: finish, error: finish });
    const wait = (ms: number): Promise<void> =>
      pause(Math.min(ms, limits.deadline - clock.now()), clock, done, limits.signal);
    if (this.stream !== "none") await wait(LATE_MS);
    while (!done.aborted && limits.signal?.aborted !== true && clock.now() < limits.deadline) {
      // On a slow link, a whole view would only hold up the frame that is arriving.
      if (this.stream !== "receiving")
        this.fetching ??= this.read({ ...limits, signal: this.stopped }, this.refreshRequest())
          .catch(() => undefined) // the action has taken effect, so its call must not fail
          .finally(() => (this.fetching = null));
      await wait(LATE_MS);
    }
    watch.unsubscribe();
  }

  /** Says why no view has come yet. */
  diagnose(): string {
    return this.stream === "receiving" ? TOO_SLOW : this.links.diagnose();
  }

  /** Stops following, because the store stops, or because of `error`. */
  end(error?: unknown): void {
    this.following?.unsubscribe();
    this.stopped.abort(error);
    this.report(error === undefined ? "the store is stopped" : messageOf(error));
    if (error === undefined) this.ended.complete();
    else this.ended.error(error);
  }

  /** Tries one link after another. Errors once the members keep refusing the client. */
  private throughAnyLink(): Observable<Contact> {
    const { links, surroundings } = this;
    const retries = new StreamRetries(links.count, surroundings);
    const next = (link: Link, error: unknown): Observable<Contact> => {
      // A member that knows no queries may still show the view.
      if (error instanceof OutdatedError && this.queries.followed.size > 0) {
        if (!this.queries.show(() => ({ error }))) return EMPTY;
        return next(link, new TransportError(error.message));
      }
      links.noteFailure(link, error);
      // `connect` tells at once that its token or its URL is wrong.
      const pauseMs = retries.after(error, this.current === null ? 0 : surroundings.requestTimeoutMs);
      if (pauseMs === null && surroundings.hasState) return throwError(() => error);
      if (pauseMs === null) this.queries.followed.show(() => ({ error })); // the store's calls may still work
      return after(pauseMs ?? 0, surroundings.clock).pipe(ignoreElements(), startWith(links.diagnose()));
    };
    return defer(() => {
      const link = links.current;
      return (link.mayStream ?? of(true)).pipe(
        switchMap((mayStream) => this.through(link, mayStream)),
        tap(() => {
          retries.noteSuccess();
          links.noteSuccess(link);
        }),
        catchError((error: unknown) => next(link, links.meaningOf(error))),
      );
    }).pipe(repeat());
  }

  /**
   * Shows the views of one member, and emits whenever it confirms the view. Errors when the member falls silent,
   * and completes if the stream must be opened anew.
   */
  private through(link: Link, mayStream: boolean): Observable<Link> {
    const { clock } = this.surroundings;
    const floor = this.current?.index ?? 0;
    const { edition } = this.queries.list;
    const { following } = this.readRequest(this.surroundings.hasState);
    const stream = (mayStream ? renewedFrames(link, clock, following) : NEVER).pipe(
      tap((bytes) => (this.stream = bytes === null ? "receiving" : "waiting")),
      finalize(() => (this.stream = "none")),
      scan((before: Received | null, bytes) => (bytes === null ? before : this.afterFrame(before, bytes)), null),
      share(),
    );
    const polling = after(mayStream ? BUFFERED_MS : 0, clock).pipe(
      tap(() => (this.stream = "none")),
      switchMap(() =>
        this.poll(link).pipe(repeat({ delay: () => merge(after(POLL_MS, clock), this.queries.changes) })),
      ),
    );
    const polls = stream.pipe(
      startWith(null),
      switchMap((shown) => (shown === null ? polling : EMPTY)),
    );
    const silence = after(SILENCE_MS, clock).pipe(
      switchMap(() => throwError(() => new TransportError(`no sign of life for ${SILENCE_MS} ms`))),
    );
    let last: Received | null = null;
    const streamed = stream.pipe(
      tap((shown) => {
        if (shown !== null && shown !== last) this.showOrMoveOn(shown, last === null ? floor : 0);
        last = shown;
      }),
    );
    const misses = stream.pipe(
      first((received) => received !== null),
      switchMap(() => this.missedLists(link, edition)),
      catchError(() => EMPTY), // `streamed` has the error
    );
    return merge(streamed, polls).pipe(
      startWith(null),
      switchMap((confirmed) => (confirmed === null ? silence : silence.pipe(startWith(link)))),
      takeUntil(misses),
    );
  }

  /** Tells the member of each list of queries after `edition`. Emits if a list may not have reached the stream. */
  private missedLists(link: Link, edition: number): Observable<unknown> {
    return this.queries.changes.pipe(
      startWith(null),
      map(() => this.queries.list),
      filter((list) => list.edition !== edition),
      switchMap((list) =>
        merge(
          answerTo({ type: "follow", timeoutMs: FOLLOW_MS, ...list }, link),
          after(FOLLOW_MS, this.surroundings.clock),
        ).pipe(
          first((answer) => answer !== null),
          catchError(() => of(undefined)), // the new stream reports a failure that lasts
        ),
      ),
      filter((answer) => fieldsOf(answer)["value"] !== true),
    );
  }

  private afterFrame(before: Received | null, bytes: Uint8Array): Received | null {
    const received = this.reader.after(before, bytes);
    return received?.isWhole === true ? { ...received, view: this.sharing(received), isWhole: false } : received;
  }

  /** Fetches the view from one member, and shows it. Emits null while it arrives, and then true. */
  private poll(link: Link): Observable<true | null> {
    return defer(() => {
      const { current } = this;
      const call = { type: "read", timeoutMs: SILENCE_MS - BUFFERED_MS, ...this.refreshRequest() } as const;
      return answerTo(call, link).pipe(
        tap((answer) => {
          if (answer === null) return;
          if ("error" in answer) throw fromWire(answer.error);
          const received = answer.value === null ? null : this.afterFrame(null, answer.value as Uint8Array);
          if (received?.answers === null && call.following !== undefined) throw withoutQueries();
          if (received !== null) this.showOrMoveOn(received, current?.index ?? 0);
        }),
        map((answer) => answer && true),
      );
    });
  }

  private readRequest(hasView: boolean): Calls["read"][0] {
    return hasView && this.queries.followed.size === 0 ? {} : { following: { ...this.queries.list, hasView } };
  }

  /** Asks for what the store follows, unless that has not changed. */
  private refreshRequest(): Calls["read"][0] {
    const { current } = this;
    const request = this.readRequest(this.surroundings.hasState);
    return current === null || this.queries.hasUnanswered ? request : { ...request, known: current.index };
  }

  private persistently<T extends "read" | "query">(
    type: T,
    request: Calls[T][0],
    limits: Limits,
  ): Promise<Calls[T][1]> {
    const attemptOnce = (attempt: Attempt): Promise<Calls[T][1]> =>
      this.links.call(type, request, { ...attempt, deadline: limits.deadline });
    return persist(attemptOnce, limits, this.surroundings, PATIENCE);
  }

  /** Reuses the unchanged parts of the shown view in a whole new one, so that a reconnection changes no reference. */
  private sharing({ view }: Received): unknown {
    const old = this.current?.view;
    return patched(old, patchBetween(old, view));
  }

  /** @throws {TransportError} if another member may have a query that this one lacks. */
  private showOrMoveOn(received: Received, floor: LogIndex): void {
    if (this.show(received, floor)) throw new TransportError("the member lacks a query");
  }

  /**
   * Shows a view and its answers, unless newer ones are shown. Returns true if the member lacks a query.
   * @param floor the index that was shown when the view was requested. The member has made a linearizable read since, so
   * a lower index means that the cluster was founded anew.
   */
  private show({ index, view, answers }: Received, floor: LogIndex): boolean {
    if (index < (this.current?.index ?? 0) && index >= floor) return false;
    return this.queries.show(
      (id) => answers?.get(id),
      () => this.shown.next({ index, view }),
    );
  }

  private report(contact: Contact): void {
    const [member, reason] = typeof contact === "string" ? [null, contact] : [contact.name, null];
    if (member === this.member) return;
    this.member = member;
    const { outbox } = this.events;
    outbox.report({ type: "ConnectionChanged", connection: member === null ? "stale" : "live", member, reason });
    outbox.flush();
  }
}
