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
  tap,
  throwError,
} from "rxjs";
import { Interruption } from "../base/call.js";
import { EncodingError, messageOf, TransportError } from "../base/errors.js";
import type { Limits } from "../base/limits.js";
import { after, pause } from "../base/waits.js";
import { frozenDecoder } from "../codec/index.js";
import { persist } from "../coordination/retrying.js";
import type { Surroundings } from "../coordination/surroundings.js";
import type { LogIndex } from "../core/entry.js";
import { patchBetween, patched } from "../remote/patch.js";
import type { Frame, Link } from "../remote/protocol.js";
import { fromWire } from "../remote/wire-errors.js";
import type { Connection } from "../store/interface.js";
import { answerTo, type Links, TOO_SLOW } from "./links.js";
import { renewedFrames } from "./renewals.js";
import { StreamRetries } from "./stream-retries.js";

/** A view, and the index of the last action in its state. */
export interface Shown {
  readonly index: LogIndex;
  readonly view: unknown;
}

/** A link that is silent for this long has failed. */
const SILENCE_MS = 5_000;
/** If a stream brings no byte for this long before its first view is whole, a proxy may be holding it back. */
const BUFFERED_MS = 2_000;
const POLL_MS = 1_000;
/** How long a `dispatch` waits for its stream, which may come from another member, before it fetches the view. */
const LATE_MS = 250;
const PATIENCE = { attemptMs: 3_000 };

/** Follows the view of a remote store, through one member after another. */
export class RemoteState {
  /** Null before the first view. It never ends. */
  readonly shown = new BehaviorSubject<Shown | null>(null);
  /** Completes when the store stops. Errors when the members refuse the client for good. */
  readonly ended = new Subject<never>();
  readonly connection = new BehaviorSubject<Connection>("stale");
  private readonly decode = frozenDecoder();
  private following: Subscription | null = null;
  /** `receiving`: a frame has arrived in part. `none`: the views come by polling, or not at all. */
  private stream: "none" | "waiting" | "receiving" = "none";
  private fetching: Promise<unknown> | null = null;
  private readonly stopped = new Interruption();

  constructor(
    private readonly links: Links,
    private readonly surroundings: Surroundings & { readonly requestTimeoutMs: number },
  ) {}

  private get current(): Shown | null {
    return this.shown.value;
  }

  /** @param isWanted false while the page is hidden: a browser has only six connections to a server, for all its tabs. */
  follow(isWanted: Observable<boolean>): void {
    const isStreaming = combineLatest([isWanted, this.shown]).pipe(
      map(([wanted, shown]) => wanted || shown === null),
      distinctUntilChanged(),
    );
    this.following = isStreaming
      .pipe(switchMap((streaming) => (streaming ? this.throughAnyLink() : of<Connection>("stale"))))
      .subscribe({ next: (connection) => this.setConnection(connection), error: (error: unknown) => this.end(error) });
  }

  /** Fetches the view once. With `known`, resolves with null if the view has that index. */
  async read(limits: Limits, known?: LogIndex): Promise<Shown | null> {
    const floor = this.current?.index ?? 0;
    const request = known === undefined ? {} : { known };
    const bytes = await persist(
      (attempt) => this.links.call("read", request, { ...attempt, deadline: limits.deadline }),
      limits,
      this.surroundings,
      PATIENCE,
    );
    if (bytes === null) return null;
    const fetched = this.viewIn(bytes);
    if (this.following !== null) this.show(fetched, floor);
    return fetched;
  }

  /** Emits once the view has `index`, or the store has stopped. Errors like `ended`. */
  reaching(index: LogIndex): Observable<unknown> {
    const views = this.shown.pipe(filter((shown) => shown !== null && shown.index >= index));
    return merge(views, this.ended.pipe(endWith(null)));
  }

  /** Resolves once the state includes the action at `index`, or when the limits are reached. Never rejects. */
  async include(index: LogIndex, limits: Limits): Promise<void> {
    const { clock } = this.surroundings;
    if (this.following === null || (this.current?.index ?? 0) >= index) return;
    const done = new Interruption();
    const finish = (): void => done.abort(null);
    const watch = this.reaching(index).subscribe({ next: finish, error: finish });
    const wait = (ms: number): Promise<void> =>
      pause(Math.min(ms, limits.deadline - clock.now()), clock, done, limits.signal);
    if (this.stream !== "none") await wait(LATE_MS);
    while (!done.aborted && limits.signal?.aborted !== true && clock.now() < limits.deadline) {
      // On a slow link, a whole view would only hold up the frame that is arriving.
      if (this.stream !== "receiving")
        this.fetching ??= this.read({ ...limits, signal: this.stopped }, this.current?.index)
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
    this.setConnection("stale");
    this.connection.complete();
    if (error === undefined) this.ended.complete();
    else this.ended.error(error);
  }

  /** Tries one link after another. Errors once the members keep refusing the client. */
  private throughAnyLink(): Observable<Connection> {
    const { links, surroundings } = this;
    const retries = new StreamRetries(links.count, surroundings);
    const next = (link: Link, error: unknown): Observable<Connection> => {
      links.noteFailure(link, error);
      // `connect` tells at once that its token or its URL is wrong.
      const pauseMs = retries.after(error, this.current === null ? 0 : surroundings.requestTimeoutMs);
      if (pauseMs === null) return throwError(() => error);
      return after(pauseMs, surroundings.clock).pipe(ignoreElements(), startWith("stale" as const));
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

  /** Shows the views of one member, and emits whenever it confirms the view. Errors when the member falls silent. */
  private through(link: Link, mayStream: boolean): Observable<"live"> {
    const { clock } = this.surroundings;
    const floor = this.current?.index ?? 0;
    const stream = (mayStream ? renewedFrames(link, clock) : NEVER).pipe(
      tap((bytes) => (this.stream = bytes === null ? "receiving" : "waiting")),
      finalize(() => (this.stream = "none")),
      map((bytes) => (bytes === null ? null : this.frameOf(bytes))),
      scan((streamed: Shown | null, frame) => this.afterFrame(streamed, frame), null),
      share(),
    );
    const polling = after(mayStream ? BUFFERED_MS : 0, clock).pipe(
      tap(() => (this.stream = "none")),
      switchMap(() => this.poll(link).pipe(repeat({ delay: () => after(POLL_MS, clock) }))),
    );
    const polls = stream.pipe(
      startWith(null),
      switchMap((shown) => (shown === null ? polling : EMPTY)),
    );
    const silence = after(SILENCE_MS, clock).pipe(
      switchMap(() => throwError(() => new TransportError(`no sign of life for ${SILENCE_MS} ms`))),
    );
    let last: Shown | null = null;
    const streamed = stream.pipe(
      tap((shown) => {
        if (shown !== null && shown !== last) this.show(shown, last === null ? floor : 0);
        last = shown;
      }),
    );
    return merge(streamed, polls).pipe(
      startWith(null),
      switchMap((confirmed) => (confirmed === null ? silence : silence.pipe(startWith("live" as const)))),
    );
  }

  /** Returns the view of a stream after its next frame. */
  private afterFrame(streamed: Shown | null, frame: Frame | null): Shown | null {
    if (frame?.type === "end") throw fromWire(frame.error);
    if (frame?.type === "view") return this.sharing(frame);
    if (frame?.type !== "patch" || streamed === null) return streamed;
    return { index: frame.index, view: patched(streamed.view, frame.patch) };
  }

  /** Fetches the view from one member, and shows it. Emits null while it arrives, and then true. */
  private poll(link: Link): Observable<true | null> {
    return defer(() => {
      const { current } = this;
      const call = {
        type: "read",
        timeoutMs: SILENCE_MS - BUFFERED_MS,
        ...(current && { known: current.index }),
      } as const;
      return answerTo(call, link).pipe(
        tap((answer) => {
          if (answer === null) return;
          if ("error" in answer) throw fromWire(answer.error);
          if (answer.value !== null) this.show(this.viewIn(answer.value as Uint8Array), current?.index ?? 0);
        }),
        map((answer) => answer && true),
      );
    });
  }

  private viewIn(bytes: Uint8Array): Shown {
    return this.sharing(this.frameOf(bytes) as Shown);
  }

  /** Reuses the unchanged parts of the shown view in a whole new one, so that a reconnection changes no reference. */
  private sharing({ index, view }: Shown): Shown {
    const old = this.current?.view;
    return { index, view: patched(old, patchBetween(old, view)) };
  }

  private frameOf(bytes: Uint8Array): Frame {
    try {
      return this.decode(bytes) as Frame;
    } catch (error) {
      throw new EncodingError(`the member has sent a broken frame: ${messageOf(error)}`);
    }
  }

  /**
   * Shows a view, unless a newer one is shown.
   * @param floor the index that was shown when the view was requested. The member has made a linearizable read since, so
   * a lower index means that the cluster was founded anew.
   */
  private show({ index, view }: Shown, floor: LogIndex): void {
    if (index < (this.current?.index ?? 0) && index >= floor) return;
    this.shown.next({ index, view });
  }

  private setConnection(connection: Connection): void {
    if (this.connection.value !== connection) this.connection.next(connection);
  }
}
