import {
  BehaviorSubject,
  defer,
  distinctUntilChanged,
  EMPTY,
  filter,
  map,
  merge,
  Observable,
  repeat,
  retry,
  share,
  startWith,
  type Subscription,
  switchMap,
  take,
  takeUntil,
  tap,
  throwError,
} from "rxjs";
import { Interruption } from "../base/call.js";
import { EncodingError, messageOf, RaftError, TransportError } from "../base/errors.js";
import type { Limits } from "../base/limits.js";
import type { CallSignal } from "../base/ports.js";
import { frozenDecoder } from "../codec/index.js";
import { isPassing, pause, persist, type Surroundings } from "../coordination/persist.js";
import type { LogIndex } from "../core/entry.js";
import { patched } from "../remote/patch.js";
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
/** If a stream has brought no byte after this long, a proxy may be holding it back. */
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
    this.following = isWanted
      .pipe(
        distinctUntilChanged(),
        tap(() => this.setConnection("stale")),
        switchMap((wanted) =>
          wanted
            ? this.throughAnyLink()
            : this.current === null
              ? this.throughAnyLink().pipe(this.untilShown())
              : EMPTY,
        ),
      )
      .subscribe({ error: (error: unknown) => this.end(error) });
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
    const fetched = this.decode(bytes) as Shown;
    if (this.following !== null && fetched.index !== this.current?.index) this.show(fetched, floor);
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

  private untilShown(): (signs: Observable<void>) => Observable<void> {
    return (signs) =>
      signs.pipe(
        filter(() => this.current !== null),
        take(1),
        tap(() => this.setConnection("stale")),
      );
  }

  /** Emits at each sign of life. Errors once the members keep refusing the client. */
  private throughAnyLink(): Observable<void> {
    const { links, surroundings } = this;
    let [failures, refusals] = [0, 0];
    return defer(() => {
      const link = links.current;
      return this.through(link, () => (failures = refusals = 0)).pipe(
        tap({ error: (error) => links.noteFailure(link, error) }),
      );
    }).pipe(
      retry({
        delay: (error: unknown) => {
          this.setConnection("stale");
          // One refusal may come from a token that has just expired, or from a member with other settings.
          if (error instanceof RaftError && !isPassing(error) && ++refusals > links.count)
            return throwError(() => error);
          // Each member gets a quick try before the pauses grow.
          const pauseMs = Math.min(PAUSE_MS.max, PAUSE_MS.first * 2 ** Math.floor(failures++ / links.count));
          return this.after(pauseMs * (0.5 + surroundings.random() / 2));
        },
      }),
    );
  }

  private through(link: Link, onLive: () => void): Observable<void> {
    const floor = this.current?.index ?? 0;
    let streamed: Shown | null = null;
    const noteLive = (): void => {
      onLive();
      this.links.noteSuccess(link);
      this.setConnection("live");
    };
    const stream = link.frames.pipe(
      map((bytes) => (bytes === null ? null : this.frameOf(bytes))),
      tap((frame) => {
        if (frame?.type === "end") throw fromWire(frame.error);
        if (frame?.type === "view") this.show((streamed = frame), floor);
        else if (frame?.type === "patch" && streamed !== null)
          this.show((streamed = { index: frame.index, view: patched(streamed.view, frame.patch) }), 0);
        if (frame !== null && streamed !== null) noteLive();
      }),
      share(),
    );
    const polls = this.after(BUFFERED_MS).pipe(
      switchMap(() => this.poll(link).pipe(tap(noteLive), repeat({ delay: () => this.after(POLL_MS) }))),
      takeUntil(stream),
    );
    const silence = (): Observable<never> =>
      throwError(() => new TransportError(`no sign of life for ${SILENCE_MS} ms`));
    return merge(stream, polls).pipe(
      startWith(null),
      switchMap(() => this.after(SILENCE_MS).pipe(switchMap(silence), startWith(undefined))),
    );
  }

  private poll(link: Link): Observable<void> {
    return new Observable<Uint8Array | null>((subscriber) => {
      const known = this.current === null ? {} : { known: this.current.index };
      const ended = new Interruption();
      link.call({ type: "read", timeoutMs: SILENCE_MS - BUFFERED_MS, ...known }, ended as CallSignal).then(
        (answer) => {
          if ("error" in answer) return subscriber.error(fromWire(answer.error));
          subscriber.next(answer.value as Uint8Array | null);
          subscriber.complete();
        },
        (error: unknown) => subscriber.error(error),
      );
      return () => ended.abort(null);
    }).pipe((answers) =>
      defer(() => {
        const floor = this.current?.index ?? 0;
        return answers.pipe(
          tap((bytes) => bytes !== null && this.show(this.frameOf(bytes) as Shown, floor)),
          map(() => undefined),
        );
      }),
    );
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
