import { AccessError } from "../../base/errors.js";
import { isPromise } from "../../base/ports.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import type { Identity } from "../member/protocol.js";
import type { Links } from "./links.js";
import type { Login } from "./logins.js";
import { isPage } from "./page.js";

/**
 * Finds the user to whom an action or a claim belongs: that of the credentials with which it was called. Its requests
 * then name that user, and members refuse them under another. So a retry may bring a new token, but no new login.
 *
 * Where nothing tells that user, the call stays with the one who had logged in last when it began.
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

  /** Call it in the caller's async context. */
  constructor(private readonly links: Links) {
    this.#login = links.logins.current;
    this.user = this.#login.user;
    const note = (identity: Identity): void => {
      if (identity.user !== undefined || this.user === undefined) this.stage = "recognised";
      this.identity = identity;
      this.user = identity.user ?? this.user;
    };
    const identity = links.identify();
    // After a failure, `find` asks again, and reports one that lasts.
    if (isPromise(identity)) this.#identifying = identity.then(note, () => undefined);
    else note(identity);
  }

  get isKnown(): boolean {
    return this.stage === "recognised" || this.stage === "found";
  }

  /** Makes one attempt to learn the user. @throws like `Links.call`. */
  async find(attempt: Attempt): Promise<void> {
    await this.#identifying;
    if (this.isKnown) return;
    // Any later request of a page may carry the cookies of the next user.
    const mayAsk = this.stage === "new" || !isPage();
    this.stage = "asking";
    const user = mayAsk ? await this.#ask(attempt) : undefined;
    if (!this.isKnown) this.user = user ?? this.user;
    this.stage = "found";
  }

  async #ask(attempt: Attempt): Promise<string | undefined> {
    const { links, identity } = this;
    const request = isPage() ? { isRepeat: false } : {}; // see `mayHedge`: a copy would be a later request too
    try {
      if (identity)
        return (await links.call("hello", request, { identify: () => identity, sentAs: this.#login, ...attempt })).user;
    } catch (error) {
      if (!(error instanceof AccessError)) throw error; // else the token may have been refreshed meanwhile
    }
    // Newer credentials may be the next user's. But they are the caller's own if the store itself still gets another user's.
    const { user } = await links.call("hello", request, attempt);
    const asStore = { identify: links.identifyStore, sentAs: { user }, ...attempt };
    const ofStore = user === this.user ? undefined : await links.call("hello", request, asStore);
    return (ofStore?.user ?? user) === user ? undefined : user;
  }
}
