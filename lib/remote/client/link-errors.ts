/** The errors of a link, and whose trouble they are. */
import { AccessError, ConfigError, TransportError } from "../../base/errors.js";

/** A link's error for a call that has certainly reached no member, such as after a refused connection. */
export class UnsentError extends TransportError {
  /** True if a member has returned the call before. A proxy may have doubled that request, and the copy may take effect. */
  wasReturned = false;
}

/** A link's error for an answer that comes from no store, such as a 404, a redirect or a page. */
export class NoStoreError extends ConfigError {
  constructor(
    url: string,
    readonly answer: string,
    advice: string,
  ) {
    super([]);
    this.message = `${url} does not serve a store (${answer}); ${advice}`;
  }
}

/** A failure that other callers may not have: the credentials could not be found, or a rate limiter has stopped them. */
export class CallerError extends UnsentError {}

/** Status 500, as when a token makes `authorize` throw. Another attempt is likely to do that again. */
export class HandlerError extends TransportError {}

/** True if a request with other credentials might have succeeded. A proxy's 400 or redirect for a bad token gives a `NoStoreError`. */
export function mayBeOfCaller(error: unknown): boolean {
  return [AccessError, CallerError, HandlerError, NoStoreError].some((kind) => error instanceof kind);
}
