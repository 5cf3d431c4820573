import { endWith, filter, merge, type Observable, Subject, type Subscription } from "rxjs";
import { Interruption } from "../../base/call.js";
import { messageOf } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import { pause } from "../../base/waits.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import { retryUntil } from "../../store/coordination/retrying.js";
import type { LogIndex } from "../../core/entry.js";
import type { EventStream } from "../../events/stream.js";
import type { Calls, QueryRequest } from "../member/protocol.js";
import { type Contact, contacts, type ContactSettings } from "./contacts.js";
import { Feed } from "./feed.js";
import { FrameReader } from "./frames.js";
import { type Links, type Reply, TOO_SLOW } from "./links.js";
import type { RemoteFold } from "./remote-fold.js";
import { RemoteQueries } from "./remote-queries.js";
import { Replica } from "./replica.js";

/** How long a `dispatch` waits for its stream, which may come from another member, before it fetches the view. */
const LATE_MS = 250;
const RETRY_POLICY = { attemptMs: 3_000 };

/** The reading side of a remote store: it runs the loop that feeds the replica, and makes the single reads. */
export class RemoteState {
  /** Completes when the store stops. Errors when the members refuse the client for good. */
  readonly ended = new Subject<never>();
  readonly replica: Replica;
  private readonly feed: Feed;
  private readonly answerReader = new FrameReader(() => false);
  private following: Subscription | null = null;
  /** That of the latest `ConnectionChanged`. */
  private member: string | null = null;
  private fetching: Promise<unknown> | null = null;
  private readonly stopped = new Interruption();

  constructor(
    private readonly links: Links,
    private readonly settings: ContactSettings,
    private readonly events: Pick<EventStream<RemoteFold>, "failures" | "outbox">,
  ) {
    const queries = new RemoteQueries(links.memberCount, { ended: this.ended, failures: events.failures });
    this.replica = new Replica(queries, links.logins, settings);
    this.feed = new Feed(this.replica, links, settings.clock);
  }

  follow(): void {
    const { settings, links, replica, feed } = this;
    this.following = contacts({ ...settings, links, replica, feed }).subscribe({
      next: (contact) => this.report(contact),
      error: (error: unknown) => this.end(error),
    });
  }

  /** Fetches the view once, and with it the answers of the followed queries. */
  async read(limits: Limits, { body, reader, floor } = this.replica.request(true)): Promise<unknown> {
    const { value: bytes, login } = await this.persistently("read", body, limits);
    const received = bytes && this.replica.sharing(reader.after(null, bytes));
    if (received !== null && this.replica.isWanted) this.replica.show(received, floor, login);
    return received?.view;
  }

  async query(request: QueryRequest, limits: Limits): Promise<unknown> {
    return this.answerReader.valueAfter(undefined, (await this.persistently("query", request, limits)).value);
  }

  /** Emits once the view has `index`, or the store has stopped. Errors like `ended`. */
  reaching(index: LogIndex): Observable<unknown> {
    const views = this.replica.shown.pipe(filter(() => this.replica.includes(index)));
    return merge(views, this.ended.pipe(endWith(null)));
  }

  /** Resolves once the state includes the action at `index`, or when the limits are reached. Never rejects. */
  async include(index: LogIndex, limits: Limits): Promise<void> {
    const { replica, feed } = this;
    const { clock } = this.settings;
    if (!replica.isWanted || replica.includes(index)) return;
    const done = new Interruption();
    const finish = (): void => done.abort(null);
    const watch = this.reaching(index).subscribe({ next: finish, error: finish });
    const wait = (ms: number): Promise<void> =>
      pause(Math.min(ms, limits.deadline - clock.now()), clock, done, limits.signal);
    if (feed.stream !== "none") await wait(LATE_MS);
    while (!done.aborted && replica.isWanted && limits.signal?.aborted !== true && clock.now() < limits.deadline) {
      // On a slow link, a whole view would only hold up the frame that is arriving.
      if (feed.stream !== "receiving")
        this.fetching ??= this.read({ ...limits, signal: this.stopped }, replica.conditionalRequest())
          .catch(() => undefined) // the action has taken effect, so its call must not fail
          .finally(() => (this.fetching = null));
      await wait(LATE_MS);
    }
    watch.unsubscribe();
  }

  /** Says why no view has come yet. */
  diagnose(): string {
    return this.feed.stream === "receiving" ? TOO_SLOW : this.links.diagnose();
  }

  /** Stops following, because the store stops, or because of `error`. */
  end(error?: unknown): void {
    this.following?.unsubscribe();
    this.stopped.abort(error);
    this.report(error === undefined ? "the store is stopped" : messageOf(error));
    if (error === undefined) this.ended.complete();
    else this.ended.error(error);
  }

  private persistently<T extends "read" | "query">(type: T, request: Calls[T][0], limits: Limits): Promise<Reply<T>> {
    const attemptOnce = (attempt: Attempt): Promise<Reply<T>> =>
      this.links.call(type, request, { deadline: limits.deadline, ...attempt });
    return retryUntil(attemptOnce, limits, this.settings, RETRY_POLICY);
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
