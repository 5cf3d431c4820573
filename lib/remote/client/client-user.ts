import { Subject } from "rxjs";
import { type AsyncContext, currentContext } from "../../base/async-context.js";
import type { AccessError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { Identity } from "../member/protocol.js";
import { loginChanged } from "../member/wire-errors.js";
import { RESUMED_PATIENCE_MS } from "./tuning.js";

/**
 * A client has one user: the first that its own credentials name. A page can't see its cookies, and a new token may be
 * anybody's, so only members can tell. Each answer names the user of its request, and is checked here. A request with
 * an effect also names the user for whom it is meant, so that members refuse it before it has one.
 */
export class ClientUser {
  /** Known once `connect` has resolved. */
  name: string | undefined;
  /** That of `connect`. What a call with a `token` starts for the whole client runs in it. */
  readonly context: AsyncContext = currentContext();
  /** Emits whenever the client's own credentials have named another user. */
  readonly refusals = new Subject<AccessError>();
  /** True once the tokens of single calls have named different users. */
  hasSeveralVisitors = false;
  #firstVisitor: string | undefined;
  #refusedAt = -Infinity;

  constructor(private readonly clock: Pick<Clock, "now">) {}

  /** For how long streams make no request after a refusal, so that a `retry()` is no hot loop. */
  get restMs(): number {
    return this.#refusedAt + RESUMED_PATIENCE_MS - this.clock.now();
  }

  /**
   * @param user whom a member has named for these credentials. Undefined if it has not looked at them.
   * @throws {AccessError} that `isLoginChanged`, if they are the client's own, and name another user.
   */
  check(user: string | undefined, { bearer, source }: Identity): void {
    if (user === undefined) return;
    if (source === "option") this.hasSeveralVisitors ||= (this.#firstVisitor ??= user) !== user;
    else if ((this.name ??= user) !== user) {
      const error = loginChanged();
      this.#refusedAt = this.clock.now();
      this.refusals.next(error);
      throw error;
    }
    bearer.user = user;
  }
}
