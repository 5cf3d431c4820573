import { AccessError } from "../../base/errors.js";
import { isPromise } from "../../base/ports.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import type { Identity } from "../member/protocol.js";
import type { Links } from "./links.js";
import { isPage } from "./page.js";

/**
 * Finds the user to whom an action or a claim belongs: that of the credentials with which it was called. Its requests
 * then name that user, and members refuse them under another. So a retry may bring a new token, but no new login.
 *
 * Where those credentials can't tell, the call stays with the user who had logged in last when it began.
 */
export class CallOwner {
  /** Undefined while the members name no users. */
  user: string | undefined;
  /** The credentials of the call. Undefined while a function has not returned them, or if it has failed. */
  identity: Identity | undefined;
  /** False while `user` needs `find`. */
  isKnown = false;
  /** True once `find` has used the credentials up, if they are valid for only one request. */
  hasAsked = false;
  readonly #identifying: Promise<unknown> | undefined;

  /** Call it in the caller's async context. */
  constructor(private readonly links: Links) {
    this.user = links.logins.current.user;
    const identity = links.identify();
    if (!isPromise(identity)) this.#note(identity);
    // `find` asks again, and reports a failure that lasts.
    else
      this.#identifying = identity.then(
        (own) => this.#note(own),
        () => undefined,
      );
  }

  /** Makes one attempt to learn the user of new credentials. @throws like `Links.call`. */
  async find(attempt: Attempt): Promise<void> {
    await this.#identifying;
    const { identity, hasAsked } = this;
    // Any later request of a page, even a hedged one, may carry the cookies of the next user.
    if (this.isKnown || (hasAsked && isPage())) return void (this.isKnown = true);
    this.hasAsked = true;
    try {
      await this.links.call("hello", isPage() ? { isRepeat: false } : {}, {
        identify: identity && (() => identity),
        ...attempt,
      });
    } catch (error) {
      if (!(error instanceof AccessError && hasAsked)) throw error; // else the token may have expired meanwhile
    }
    this.#note(identity, true);
  }

  #note(identity: Identity | undefined, isFinal = identity?.user !== undefined || this.user === undefined): void {
    if (!this.isKnown) [this.identity, this.user, this.isKnown] = [identity, identity?.user ?? this.user, isFinal];
  }
}
