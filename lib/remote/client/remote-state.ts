import {
  defer,
  distinctUntilChanged,
  endWith,
  filter,
  map,
  merge,
  type Observable,
  type Subscription,
  switchMap,
  tap,
} from "rxjs";
import { Interruption } from "../../base/call.js";
import { AccessError, messageOf } from "../../base/errors.js";
import { isPromise } from "../../base/ports.js";
import { Broadcast } from "../../base/subjects.js";
import { pause } from "../../base/waits.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import { retryUntil } from "../../store/coordination/retrying.js";
import type { LogIndex } from "../../core/entry.js";
import type { EventStream } from "../../events/stream.js";
import type { Calls, Identity, QueryRequest } from "../member/protocol.js";
import { userOf } from "./call-owner.js";
import { type Contact, contacts, type ContactSettings } from "./contacts.js";
import { Feed } from "./feed.js";
import { FrameReader, type Received } from "./frames.js";
import { type CallLimits, type Identify, type Links, type Reply, TOO_SLOW } from "./links.js";
import { HELLO_POLICY, READ_POLICY } from "./policies.js";
import type { RemoteFold } from "./remote-fold.js";
import { RemoteQueries } from "./remote-queries.js";
import { Replica, type ViewRequest } from "./replica.js";
import { requireOwnReader, subscriberCheck } from "./subscriber-check.js";
import { LATE_MS, SWITCH_MS } from "./tuning.js";

/** The reading side of a remote store: it runs the loop that feeds the replica, and makes the single reads. */
export class RemoteState {
  /**
   * Completes when the store stops. Errors when the members refuse the client for good. A later subscriber makes the
   * store try again, because its user may have logged in again.
   */
  readonly ended: Observable<never> = defer(() => (this.#resume(), this.#loopEnded));
  readonly replica: Replica;
  /** The views that a subscriber may see. */
  readonly views: Observable<unknown>;
  readonly #feed: Feed;
  readonly #answerReader = new FrameReader(() => false);
  readonly #decoded = new WeakMap<Uint8Array, Received | null>();
  /** False once tags alone have not sufficed, because that costs a second request. */
  #triesTags = true;
  #loopEnded = new Broadcast<never>();
  /** That of the latest request before the latest refusal. */
  #refusedSerial = 0;
  /** True from a refusal until the loop runs again or the store stops. */
  #isRefused = false;
  #following: Subscription | null = null;
  /** That of the latest `ConnectionChanged`. */
  #member: string | null = null;
  #fetching: Promise<unknown> | null = null;
  readonly #stopped = new Interruption();

  constructor(
    private readonly links: Links,
    private readonly settings: ContactSettings,
    private readonly events: Pick<EventStream<RemoteFold>, "failures" | "outbox">,
  ) {
    const refuse = (error: unknown): void => {
      if (!(error instanceof AccessError)) return;
      if (settings.hasState) this.#refuse(error);
      else this.replica.refuse(error);
    };
    const check = subscriberCheck(links, settings).pipe(tap({ error: refuse }));
    const queries = new RemoteQueries(links.memberCount, {
      ended: this.ended,
      failures: events.failures,
      subscriberCheck: check,
      checkReader: () => requireOwnReader(links),
    });
    this.replica = new Replica(queries, settings);
    this.views = check.pipe(
      switchMap(() => this.replica.shown),
      filter((shown) => shown !== null),
      map(({ view }) => view),
      distinctUntilChanged(),
    );
    this.#feed = new Feed(this.replica, links, settings.clock);
    const isLoggedOut = (error: unknown): boolean => error instanceof AccessError && error.reason === "unauthorized";
    const accepted = links.answering.pipe(filter((link) => link !== null && isLoggedOut(this.replica.refusal?.error)));
    accepted.subscribe(() => this.#resume());
    links.user.refusals.subscribe(refuse);
  }

  /** @throws {AccessError} if the reader may not see it. */
  get view(): unknown {
    requireOwnReader(this.links);
    return this.replica.view;
  }

  follow(): void {
    const { settings, links, replica } = this;
    const feed = this.#feed;
    this.#following = contacts({ ...settings, links, replica, feed }).subscribe({
      next: (contact) => this.#report(contact),
      error: (error: unknown) => this.#refuse(error),
    });
  }

  async read(limits: CallLimits): Promise<unknown> {
    const { replica } = this;
    // Even for the same user, a call's own token may have another grant. So its view never reaches the replica.
    if (limits.hasToken) {
      const value = (await this.#persistently("read", {}, limits)).value as Uint8Array; // a plain read is never null
      return this.#decodeOnce(value, () => this.#answerReader.after(null, value))?.view;
    }
    let received: Received | null = null;
    if (this.#triesTags && replica.isTagged) {
      received = await this.#fetch(limits, replica.tagRequest());
      this.#triesTags &&= received?.tag !== undefined;
    }
    received ??= await this.#fetch(limits, replica.request(true));
    if (this.settings.hasState) {
      const deadline = Math.min(limits.deadline, this.settings.clock.now() + SWITCH_MS);
      await this.include(received?.index ?? 0, { ...limits, deadline });
    }
    return received?.view;
  }

  async query(request: QueryRequest, limits: CallLimits): Promise<unknown> {
    const { value } = await this.#persistently("query", request, limits);
    return this.#answerReader.valueAfter(undefined, value);
  }

  /** Emits once the view has `index`, or the store has stopped. Errors like `ended`. */
  reaching(index: LogIndex): Observable<unknown> {
    const views = this.replica.shown.pipe(filter(() => this.replica.includes(index)));
    return merge(views, this.#loopEnded.pipe(endWith(null)));
  }

  /**
   * Resolves once the state includes the action at `index`, or when the limits are reached. Never rejects.
   * A call with a `token` lacks the credentials to fetch the client's view, so it only waits, while the client is live.
   */
  async include(index: LogIndex, limits: CallLimits): Promise<void> {
    const { replica } = this;
    const feed = this.#feed;
    const { identify } = this.links;
    const { clock } = this.settings;
    if (!replica.isWanted || replica.includes(index)) return;
    const done = new Interruption();
    const finish = (): void => done.abort(null);
    const watch = this.reaching(index).subscribe({ next: finish, error: finish });
    const wait = (ms: number): Promise<void> =>
      pause(Math.min(ms, limits.deadline - clock.now()), clock, done, limits.signal);
    if (feed.stream !== "none") await wait(LATE_MS);
    while (!done.aborted && replica.isWanted && limits.signal?.aborted !== true && clock.now() < limits.deadline) {
      if (limits.hasToken && this.#member === null) break;
      // On a slow link, a whole view would only hold up the frame that is arriving.
      if (!limits.hasToken && feed.stream !== "receiving" && this.#fetching === null)
        this.#fetching = this.#fetch({ ...limits, identify, signal: this.#stopped }, replica.conditionalRequest())
          .catch(() => undefined) // the call has its outcome, and must not fail any more
          .finally(() => (this.#fetching = null));
      await wait(LATE_MS);
    }
    watch.unsubscribe();
  }

  /** Says why no view has come yet. */
  diagnose(): string {
    return this.#feed.stream === "receiving" ? TOO_SLOW : this.links.diagnose();
  }

  stop(): void {
    this.#following?.unsubscribe();
    this.#stopped.abort(null);
    this.#isRefused = false;
    this.#report("the store is stopped");
    this.#loopEnded.complete();
  }

  /** Ends the loop and the streams. A subscriber that hears of it may resume the loop at once. */
  #refuse(error: unknown): void {
    if (this.#stopped.aborted) return;
    this.#following?.unsubscribe();
    const loopEnded = this.#loopEnded;
    this.#refusedSerial = this.links.serial;
    this.replica.refuse(error, () => {
      this.#report(messageOf(error));
      this.#isRefused = true;
    });
    loopEnded.error(error);
  }

  #resume(): void {
    if (!this.#isRefused) return;
    this.#isRefused = false;
    this.#loopEnded = new Broadcast();
    this.follow();
  }

  /** Reads that have shared a request also share the work on its answer. */
  #decodeOnce(answer: Uint8Array, decode: () => Received | null): Received | null {
    if (!this.#decoded.has(answer)) this.#decoded.set(answer, decode());
    return this.#decoded.get(answer) ?? null;
  }

  /** Fetches the view once, and with it the answers of the followed queries. */
  async #fetch(limits: CallLimits, { body, reader, floor }: ViewRequest): Promise<Received | null> {
    const reply = await this.#persistently("read", body, limits);
    const { value } = reply;
    const received = value && this.#decodeOnce(value, () => this.replica.sharing(reader.after(null, value)));
    // A late answer must not bring back what a refusal has removed.
    if (received !== null && this.replica.isWanted && reply.serial > this.#refusedSerial) {
      this.#resume();
      this.replica.show(received, floor, reply);
    }
    return received;
  }

  async #persistently<T extends "read" | "query">(
    type: T,
    request: Calls[T][0],
    limits: CallLimits,
  ): Promise<Reply<T>> {
    const { links, settings } = this;
    let first: Identity | undefined;
    const note = (identity: Identity): Identity => ((first ??= identity), identity);
    const identify: Identify = () => {
      const identity = limits.identify();
      return isPromise(identity) ? identity.then(note) : note(identity);
    };
    const attemptOnce = (attempt: Attempt): Promise<Reply<T>> =>
      links.call(type, request, { deadline: limits.deadline, identify, ...attempt });
    const reply = await retryUntil(attemptOnce, limits, settings, READ_POLICY);
    // A retry has got other credentials, and the call may have begun with those of another user.
    const original = first as Identity;
    if (!limits.hasToken && original.bearer.user === undefined)
      await retryUntil((attempt) => userOf(original, links, attempt), limits, settings, HELLO_POLICY);
    return reply;
  }

  #report(contact: Contact): void {
    const [member, reason] = typeof contact === "string" ? [null, contact] : [contact.name, null];
    if (member === this.#member) return;
    this.#member = member;
    const { outbox } = this.events;
    outbox.report({ type: "ConnectionChanged", connection: member === null ? "stale" : "live", member, reason });
    outbox.flush();
  }
}
