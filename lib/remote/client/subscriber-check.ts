import { defer, finalize, from, type Observable, of } from "rxjs";
import { Interruption } from "../../base/call.js";
import { AccessError } from "../../base/errors.js";
import { limitsOf } from "../../base/limits.js";
import { judge } from "../../base/retry-rules.js";
import { pause } from "../../base/waits.js";
import { retryUntil } from "../../store/coordination/retrying.js";
import { isLoginChanged } from "../member/wire-errors.js";
import { CallOwner } from "./call-owner.js";
import type { ContactSettings } from "./contacts.js";
import { differsFrom } from "./credentials.js";
import type { Links } from "./links.js";
import { isPage } from "./page.js";
import { HELLO_POLICY } from "./policies.js";
import { CREDENTIALS_MS } from "./tuning.js";

/**
 * Emits once the credentials in the subscriber's async context are known to be those of the client's user. All subscribers
 * share one stream, so a server's visitor could otherwise get the view and the answers of that user without any request.
 */
export function subscriberCheck(links: Links, settings: ContactSettings): Observable<unknown> {
  if (isPage()) return of(null); // it has no async contexts
  const { clock, requestTimeoutMs } = settings;
  return defer(() => {
    const signal = new Interruption();
    const owner = new CallOwner(links, () => links.identify(CREDENTIALS_MS, signal));
    if (owner.isKnown) return of(null);
    const patientUntil = clock.now() + requestTimeoutMs; // like the stream, it outlasts the renewal of a login
    const isTemporary = (error: unknown): boolean =>
      error instanceof AccessError ? !isLoginChanged(error) && clock.now() < patientUntil : judge(error) === "again";
    const limits = limitsOf("read", { signal }, Infinity, clock);
    const find = async (): Promise<void> => {
      if (links.user.restMs > 0) await pause(links.user.restMs, clock, signal);
      await retryUntil((attempt) => owner.find(attempt), limits, settings, { isTemporary, ...HELLO_POLICY });
    };
    return from(find()).pipe(finalize(() => signal.abort(null)));
  });
}

/**
 * Guards `value` as `subscriberCheck` guards a subscription. It can't wait for a member, so it asks the functions `token`
 * and `headers` here and in the context of `connect`. An asynchronous function can't be asked.
 * @throws {AccessError} if the reader's context alone gives other credentials, which are not known to be of the same user.
 */
export function requireOwnReader({ peek, user }: Links): void {
  if (peek === undefined || isPage()) return;
  if (peek()?.bearer.user === user.name) return;
  // The reader is asked in between, so that a token which changes with the time doesn't pass for that of another context.
  const [before, ofReader, after] = [user.context.runInAsyncScope(peek), peek(), user.context.runInAsyncScope(peek)];
  if (!differsFrom([before, after], ofReader)) return;
  throw new AccessError(
    "forbidden",
    "`value` belongs to the user who has connected, and this caller has other credentials; call read() or query() with the visitor's `token`",
  );
}
