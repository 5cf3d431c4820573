import { Subject } from "rxjs";
import { type AsyncContext, currentContext } from "../../base/async-context.js";
import type { Clock } from "../../base/ports.js";
import type { Identity } from "../member/protocol.js";
import { ALTERNATION_LOGINS, ALTERNATION_MS } from "./tuning.js";

/** A time in which a client's latest requests are those of one user. Compare logins by identity. */
export interface Login {
  /** Undefined until a member has named the user. */
  user: string | undefined;
}

/** Knows who has logged in last. A page can't see its cookies, and a new token may be the same user's, so only members can tell. */
export class Logins {
  readonly first: Login = { user: undefined };
  current = this.first;
  /** That of the call that has shown `current`. What a call with a `token` starts for the whole client runs in it. */
  context: AsyncContext = currentContext();
  /** Emits after `current` has changed. */
  readonly changes = new Subject<void>();
  /** Emits at each further user, while users alternate so quickly that they must be sharing the client. */
  readonly alternations = new Subject<void>();
  /** True once `alternations` has emitted, or once the tokens of single calls have named different users. */
  hasSeveralUsers = false;
  #firstUserOfOption: string | undefined;
  #times: number[] = [];
  #sharedUntil = -Infinity;

  constructor(private readonly clock: Pick<Clock, "now">) {}

  /** True if users have lately alternated with overlapping requests, unlike somebody who switches between accounts. */
  get isShared(): boolean {
    return this.clock.now() < this.#sharedUntil;
  }

  /**
   * Notes the user whom a member has named, and returns that user's login. A late answer brings no earlier user back.
   * The `token` of a single call is no login.
   * @param sentAs what `current` was when the request began.
   */
  note(user: string | undefined, sentAs: Login, { bearer, source }: Identity): Login {
    if (user === undefined) return sentAs;
    if (source === "option") {
      bearer.user = user;
      this.hasSeveralUsers ||= (this.#firstUserOfOption ??= user) !== user;
      return this.current;
    }
    const isLate = sentAs !== this.current;
    if (!isLate || user === this.current.user || bearer.user === undefined) bearer.user = user;
    if ((this.current.user ??= user) === user) return this.current;
    const login = { user };
    if (user !== sentAs.user && source === "caller") this.#countLogin();
    if (!isLate) {
      this.current = login;
      this.context = currentContext();
      this.changes.next();
    } else if (source === "caller" && this.#times.length === ALTERNATION_LOGINS)
      this.#sharedUntil = (this.#times[0] as number) + ALTERNATION_MS;
    return login;
  }

  #countLogin(): void {
    const now = this.clock.now();
    this.#times = [...this.#times, now].slice(-ALTERNATION_LOGINS).filter((at) => now - at < ALTERNATION_MS);
    if (this.#times.length < ALTERNATION_LOGINS) return;
    this.hasSeveralUsers = true;
    this.alternations.next();
  }
}
