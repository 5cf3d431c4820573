import { Subject } from "rxjs";

/** A time in which a client's requests are those of one user. Compare logins by identity. */
export interface Login {
  /** Undefined until a member has named the user. Members before 0.3.0 never do. */
  user: string | undefined;
}

/** Knows who is logged in. A page can't see its cookies, and a new token may be the same user's, so only members can tell. */
export class Logins {
  current: Login = { user: undefined };
  /** Emits after `current` has changed. */
  readonly changes = new Subject<void>();

  /**
   * Notes the user whom a member has named, and returns that user's login. A late answer brings no earlier user back.
   * @param sentAs what `current` was when the request began.
   */
  note(user: string | undefined, sentAs: Login): Login {
    if (user === undefined) return sentAs;
    if ((this.current.user ??= user) === user) return this.current;
    const login = { user };
    if (sentAs === this.current) {
      this.current = login;
      this.changes.next();
    }
    return login;
  }
}
