import {
  BehaviorSubject,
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
  repeat,
  scan,
  share,
  startWith,
  type Subscription,
  switchMap,
  tap,
  throwError,
} from "rxjs";
import { Interruption } from "../base/call.js";
import { ConfigError, EncodingError, messageOf, RaftError, TransportError } from "../base/errors.js";
import { judge } from "../base/judgement.js";
import type { Limits } from "../base/limits.js";
import { pause } from "../base/waits.js";
import { frozenDecoder } from "../codec/index.js";
import { persist } from "../coordination/retrying.js";
import type { Surroundings } from "../coordination/surroundings.js";
import type { LogIndex } from "../core/entry.js";
import { patchBetween, patched } from "../remote/patch.js";
import type { Frame, Link } from "../remote/protocol.js";
import { fromWire } from "../remote/wire-errors.js";
import type { Connection } from "../store/interface.js";
import type { Links } from "./links.js";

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
const PAUSE_MS = { first: 50, max: 5_000 };
const PATIENCE = { attemptMs: 3_000 };

/** Follows the view of a remote store, through one member after another. */
export class RemoteState {
  /** Null before the first view. Errors when the members refuse the client for good. */
  readonly shown = new BehaviorSubject<Shown | null>(null);
  readonly connection = new BehaviorSubject<Connection>("stale");
  /** The last value of `shown`, also after its error. */
  current: Shown | null = null;
  private readonly decode = frozenDecoder();
  private following: Subscription | null = null;
  private fetching: Promise<unknown> | null = null;
  private readonly ended = new Interruption();

  constructor(
    private readonly links: Links,
    private readonly surroundings: Surroundings,
  ) {}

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
      (attempt) => this.links.call("read", request, attempt),
      limits,
      this.surroundings,
      PATIENCE,
    );
    if (bytes === null) return null;
    const fetched = this.viewIn(bytes);
    if (this.following !== null) this.show(fetched, floor);
    return fetched;
  }

  /** Resolves once the state includes the action at `index`, or when the limits are reached. Never rejects. */
  async include(index: LogIndex, limits: Limits): Promise<void> {
    const { clock } = this.surroundings;
    if (this.following === null || (this.current?.index ?? 0) >= index) return;
    const done = new Interruption();
    const finish = (): void => done.abort(null);
    const watch = this.shown
      .pipe(filter((shown) => (shown?.index ?? 0) >= index))
      .subscribe({ next: finish, error: finish, complete: finish });
    const wait = (ms: number): Promise<void> =>
      pause(Math.min(ms, limits.deadline - clock.now()), clock, done, limits.signal);
    if (this.connection.value === "live") await wait(LATE_MS);
    while (!done.aborted && limits.signal?.aborted !== true && clock.now() < limits.deadline) {
      this.fetching ??= this.read({ ...limits, signal: this.ended }, this.current?.index)
        .catch(() => undefined) // the action has taken effect, so its call must not fail
        .finally(() => (this.fetching = null));
      await wait(LATE_MS);
    }
    watch.unsubscribe();
  }

  /** Ends `shown`, with the error if there is one. */
  end(error?: unknown): void {
    this.following?.unsubscribe();
    this.ended.abort(error);
    this.setConnection("stale");
    this.connection.complete();
    if (error === undefined) this.shown.complete();
    else this.shown.error(error);
  }

  /** Tries one link after another. Errors once the members keep refusing the client. */
  private throughAnyLink(): Observable<Connection> {
    const { links, surroundings } = this;
    let [failures, refusals] = [0, 0];
    const next = (link: Link, error: unknown): Observable<Connection> => {
      links.noteFailure(link, error);
      // A URL that has worked is not wrong. A load balancer may answer 404 during a deployment.
      const isRefusal =
        error instanceof ConfigError ? this.current === null : error instanceof RaftError && judge(error) !== "again";
      // One refusal may come from a token that has just expired, or from a member with other settings.
      if (isRefusal && ++refusals > links.count) return throwError(() => error);
      // Each member gets a quick try before the pauses grow.
      const pauseMs = Math.min(PAUSE_MS.max, PAUSE_MS.first * 2 ** Math.floor(failures++ / links.count));
      return this.after(pauseMs * (0.5 + surroundings.random() / 2)).pipe(
        ignoreElements(),
        startWith("stale" as const),
      );
    };
    return defer(() => {
      const link = links.current;
      return this.through(link).pipe(
        tap(() => {
          failures = refusals = 0;
          links.noteSuccess(link);
        }),
        catchError((error: unknown) => next(link, error)),
      );
    }).pipe(repeat());
  }

  /** Shows the views of one member, and emits whenever it confirms the view. Errors when the member falls silent. */
  private through(link: Link): Observable<"live"> {
    const floor = this.current?.index ?? 0;
    const stream = link.frames.pipe(
      map((bytes) => (bytes === null ? null : this.frameOf(bytes))),
      scan((streamed: Shown | null, frame) => this.afterFrame(streamed, frame), null),
      share(),
    );
    const polling = this.after(BUFFERED_MS).pipe(
      switchMap(() => this.poll(link).pipe(repeat({ delay: () => this.after(POLL_MS) }))),
    );
    const polls = stream.pipe(
      startWith(null),
      switchMap((shown) => (shown === null ? polling : EMPTY)),
    );
    const silence = this.after(SILENCE_MS).pipe(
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

  /** Fetches the view from one member, shows it, and emits once. */
  private poll(link: Link): Observable<true> {
    return defer(() => {
      const { current } = this;
      const ended = new Interruption();
      const call = {
        type: "read",
        timeoutMs: SILENCE_MS - BUFFERED_MS,
        ...(current && { known: current.index }),
      } as const;
      return from(link.call(call, ended)).pipe(
        tap((answer) => {
          if ("error" in answer) throw fromWire(answer.error);
          if (answer.value !== null) this.show(this.viewIn(answer.value as Uint8Array), current?.index ?? 0);
        }),
        map(() => true as const),
        finalize(() => ended.abort(null)),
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
    this.current = { index, view };
    this.shown.next(this.current);
  }

  private setConnection(connection: Connection): void {
    if (this.connection.value !== connection) this.connection.next(connection);
  }

  private after(ms: number): Observable<void> {
    return new Observable((subscriber) =>
      this.surroundings.clock.schedule(ms, () => {
        subscriber.next();
        subscriber.complete();
      }),
    );
  }
}
