import { defer, endWith, filter, merge, type Observable, Subject, type Subscription } from "rxjs";
import { Interruption } from "../../base/call.js";
import { AccessError, messageOf } from "../../base/errors.js";
import { pause } from "../../base/waits.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import { retryUntil } from "../../store/coordination/retrying.js";
import type { LogIndex } from "../../core/entry.js";
import type { EventStream } from "../../events/stream.js";
import type { Calls, QueryRequest } from "../member/protocol.js";
import { type Contact, contacts, type ContactSettings } from "./contacts.js";
import { Feed } from "./feed.js";
import { FrameReader, type Received } from "./frames.js";
import { type CallLimits, type Links, type Reply, TOO_SLOW } from "./links.js";
import type { Login } from "./logins.js";
import { READ_POLICY } from "./policies.js";
import type { RemoteFold } from "./remote-fold.js";
import { RemoteQueries } from "./remote-queries.js";
import { Replica, type ViewRequest } from "./replica.js";
import { LATE_MS, SWITCH_MS } from "./tuning.js";

/** The reading side of a remote store: it runs the loop that feeds the replica, and makes the single reads. */
export class RemoteState {
  /**
   * Completes when the store stops. Errors when the members refuse the client for good. A later subscriber makes the
   * store try again, because somebody may have logged in since.
   */
  readonly ended: Observable<never> = defer(() => (this.#resume(), this.#loopEnded));
  readonly replica: Replica;
  readonly #feed: Feed;
  readonly #answerReader = new FrameReader(() => false);
  #loopEnded = new Subject<never>();
  /** What has ended the loop, until it runs again or the store stops. */
  #refusal: unknown;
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
    const queries = new RemoteQueries(links.memberCount, { ended: this.ended, failures: events.failures });
    this.replica = new Replica(queries, links.logins, settings);
    this.#feed = new Feed(this.replica, links, settings.clock);
    const isLoggedOut = (): boolean => this.#refusal instanceof AccessError && this.#refusal.reason === "unauthorized";
    const accepted = links.answering.pipe(filter((link) => link !== null && isLoggedOut()));
    merge(accepted, links.logins.changes).subscribe(() => this.#resume());
  }

  follow(): void {
    const { settings, links, replica } = this;
    const feed = this.#feed;
    this.#following = contacts({ ...settings, links, replica, feed }).subscribe({
      next: (contact) => this.#report(contact),
      error: (error: unknown) => this.end(error),
    });
  }

  async read(limits: CallLimits): Promise<unknown> {
    // Even for the same user, a call's own token may have another grant. So its view never reaches the replica.
    if (limits.hasToken) {
      const { value } = await this.#persistently("read", {}, limits);
      return this.#answerReader.valueAfter(undefined, value as Uint8Array); // only `known` can make it null
    }
    const { received, login } = await this.#fetch(limits, this.replica.request(true));
    await this.#includeSoon(this.settings.hasState ? (received?.index ?? 0) : null, limits, login);
    return received?.view;
  }

  async query(request: QueryRequest, limits: CallLimits): Promise<unknown> {
    const { value, login } = await this.#persistently("query", request, limits);
    if (!limits.hasToken && login !== this.replica.shown.value?.login && this.replica.isWanted)
      await this.#includeSoon(null, limits, login);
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
   * @param login the caller's. Nobody waits for the state of another user.
   */
  async include(index: LogIndex, limits: CallLimits, login = this.links.logins.current): Promise<void> {
    const { replica } = this;
    const feed = this.#feed;
    const { logins, identify } = this.links;
    const { clock } = this.settings;
    if (!replica.isWanted || replica.includes(index) || login.user !== logins.current.user) return;
    const done = new Interruption();
    const finish = (): void => done.abort(null);
    const watch = merge(this.reaching(index), logins.changes).subscribe({ next: finish, error: finish });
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

  /** Stops following, because the store stops, or because of `error`. */
  end(error?: unknown): void {
    this.#following?.unsubscribe();
    const loopEnded = this.#loopEnded;
    this.#report(error === undefined ? "the store is stopped" : messageOf(error));
    this.#refusal = error;
    if (error !== undefined) return loopEnded.error(error);
    this.#stopped.abort(null);
    loopEnded.complete();
  }

  #resume(): void {
    if (this.#refusal === undefined) return;
    this.#refusal = undefined;
    this.#loopEnded = new Subject();
    this.follow();
  }

  /** @param index null to wait only for the values of a new user. */
  async #includeSoon(index: LogIndex | null, limits: CallLimits, login: Login): Promise<void> {
    const deadline = Math.min(limits.deadline, this.settings.clock.now() + SWITCH_MS);
    if (index !== null || this.replica.isOfFormerUser) await this.include(index ?? 0, { ...limits, deadline }, login);
  }

  /** Fetches the view once, and with it the answers of the followed queries. */
  async #fetch(
    limits: CallLimits,
    { body, reader, floor }: ViewRequest,
  ): Promise<{ received: Received | null; login: Login }> {
    const reply = await this.#persistently("read", body, limits);
    const received = reply.value && this.replica.sharing(reader.after(null, reply.value));
    if (received !== null && this.replica.isWanted) this.replica.show(received, floor, reply);
    return { received, login: reply.login };
  }

  #persistently<T extends "read" | "query">(type: T, request: Calls[T][0], limits: CallLimits): Promise<Reply<T>> {
    const attemptOnce = (attempt: Attempt): Promise<Reply<T>> =>
      this.links.call(type, request, { deadline: limits.deadline, identify: limits.identify, ...attempt });
    return retryUntil(attemptOnce, limits, this.settings, READ_POLICY);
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
