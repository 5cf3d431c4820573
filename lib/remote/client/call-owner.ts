import { AccessError } from "../../base/errors.js";
import { isPromise } from "../../base/ports.js";
import type { Identity } from "../member/protocol.js";
import type { Identify, LinkAttempt, Links } from "./links.js";
import type { Login } from "./logins.js";
import { clientClock, isPage } from "./page.js";
import { FRESH_MS } from "./tuning.js";

/**
 * Finds the user to whom an action or a claim belongs: that of the credentials with which it was called. Its requests
 * then name that user, and members refuse them under another. So a retry may bring a new token, but no new login.
 *
 * Where nothing tells that user, the call stays with the one who had logged in last when it began, unless it has a `token`.
 */
export class CallOwner {
  /** Undefined while the members name no users. */
  user: string | undefined;
  /** The credentials of the call. Undefined while a function has not returned them, or if it has failed. */
  identity: Identity | undefined;
  /** `recognised`: an earlier request has shown whose the credentials are. `found`: this call has had to ask. */
  stage: "new" | "recognised" | "asking" | "found" = "new";
  readonly #login: Login;
  readonly #identifying: Promise<unknown> | undefined;
  /** Until then, `identity` may serve one request. */
  #freshUntil = -Infinity;

  /** Call it in the caller's async context. */
  constructor(
    private readonly links: Links,
    readonly identify: Identify,
    readonly hasToken = false,
  ) {
    this.#login = links.logins.current;
    this.user = hasToken ? undefined : this.#login.user;
    const note = (identity: Identity): void => {
      const { user } = identity.bearer;
      if (user !== undefined || (this.user === undefined && !hasToken)) this.stage = "recognised";
      if (this.#identifying && this.isKnown) this.#freshUntil = clientClock.now() + FRESH_MS;
      this.identity = identity;
      this.user = user ?? this.user;
    };
    const identity = identify();
    // After a failure, `find` asks again, and reports one that lasts.
    if (isPromise(identity)) this.#identifying = identity.then(note, () => undefined);
    else note(identity);
  }

  get isKnown(): boolean {
    return this.stage === "recognised" || this.stage === "found";
  }

  /** Like `identify`, but saves the first attempt a second lookup, unless `find` has spent the first. */
  identifyAttempt(): ReturnType<Identify> {
    const isFresh =
      this.#identifying && clientClock.now() < this.#freshUntil && this.#login === this.links.logins.current;
    this.#freshUntil = -Infinity;
    return isFresh ? Promise.resolve(this.identity as Identity) : this.identify();
  }

  /** Makes one attempt to learn the user. @throws like `Links.call`. */
  async find(attempt: LinkAttempt): Promise<void> {
    await this.#identifying;
    if (this.isKnown) return;
    // Any later request of a page may carry the cookies of the next user.
    const mayAsk = this.stage === "new" || this.hasToken || !isPage();
    this.stage = "asking";
    const user = mayAsk ? await this.#ask(attempt) : undefined;
    if (!this.isKnown) this.user = user ?? this.user;
    this.stage = "found";
  }

  async #ask(attempt: LinkAttempt): Promise<string | undefined> {
    const { links, identity, identify, hasToken } = this;
    const request = isPage() ? { isRepeat: false } : {}; // see `mayHedge`: a copy would be a later request too
    try {
      if (identity)
        return (await links.call("hello", request, { identify: () => identity, sentAs: this.#login, ...attempt })).user;
    } catch (error) {
      if (hasToken || !(error instanceof AccessError)) throw error; // else the token may have been refreshed meanwhile
    }
    const reply = await links.call("hello", request, { identify, ...attempt });
    const { user } = reply;
    if (hasToken) {
      this.identity = reply.identity;
      return user;
    }
    // Newer credentials may be the next user's. But they are the caller's own if the store itself still gets another user's.
    const asStore = { identify: links.identifyStore, sentAs: { user }, ...attempt };
    const ofStore = user === this.user ? undefined : await links.call("hello", request, asStore);
    return (ofStore?.user ?? user) === user ? undefined : user;
  }
}
