import { AccessError } from "../../base/errors.js";
import { isPromise } from "../../base/ports.js";
import type { Identity } from "../member/protocol.js";
import { isLoginChanged } from "../member/wire-errors.js";
import type { Identify, LinkAttempt, Links } from "./links.js";
import { clientClock } from "./page.js";
import { FRESH_MS } from "./tuning.js";

/**
 * Finds the user to whom a call belongs: that of the credentials with which it was made. Without the option `token`,
 * that must be the client's user. Each retry gets new credentials, so another user's call could otherwise pass with
 * those of the client.
 */
export class CallOwner {
  /** Undefined until a member has named the user. */
  user: string | undefined;
  /** The credentials of the call. Undefined while a function has not returned them, or if it has failed. */
  identity: Identity | undefined;
  /** False if an earlier request has shown whose the credentials are. */
  hasAsked = false;
  readonly #identifying: Promise<unknown> | undefined;
  /** Until then, `identity` may serve one request. */
  #freshUntil = -Infinity;

  /** Call it in the caller's async context. */
  constructor(
    private readonly links: Links,
    readonly identify: Identify,
    readonly hasToken = false,
  ) {
    const note = (identity: Identity): void => {
      this.identity = identity;
      this.user = identity.bearer.user;
      if (this.#identifying && this.isKnown) this.#freshUntil = clientClock.now() + FRESH_MS;
    };
    const identity = identify();
    // After a failure, `find` asks again, and reports one that lasts.
    if (isPromise(identity)) this.#identifying = identity.then(note, () => undefined);
    else note(identity);
  }

  get isKnown(): boolean {
    return this.hasToken ? this.user !== undefined : this.user === this.links.user.name;
  }

  /** Like `identify`, but saves the first attempt a second lookup, unless `find` has spent the first. */
  identifyAttempt(): ReturnType<Identify> {
    const isFresh = this.#identifying && clientClock.now() < this.#freshUntil;
    this.#freshUntil = -Infinity;
    return isFresh ? Promise.resolve(this.identity as Identity) : this.identify();
  }

  /** Makes one attempt to learn the user. @throws like `Links.call`. */
  async find(attempt: LinkAttempt): Promise<void> {
    await this.#identifying;
    if (this.isKnown) return;
    const { links, identity, identify, hasToken } = this;
    this.hasAsked = true;
    const user = identity && (await userOf(identity, links, attempt));
    if (user !== undefined) return void (this.user = user);
    const reply = await links.call("hello", {}, { identify, ...attempt });
    if (hasToken) this.identity = reply.identity;
    this.user = reply.user;
  }
}

/**
 * Asks whose these credentials are. Returns undefined if they are the client's own, and are refused. They may have
 * expired, and a newer token may work.
 * @throws like `Links.call`, and so if they name another user than the client's.
 */
export async function userOf(identity: Identity, links: Links, attempt: LinkAttempt): Promise<string | undefined> {
  try {
    return (await links.call("hello", {}, { identify: () => identity, ...attempt })).user;
  } catch (error) {
    if (error instanceof AccessError && !isLoginChanged(error) && identity.source !== "option") return undefined;
    throw error;
  }
}
