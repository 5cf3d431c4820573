import { debounce, type Observable, share } from "rxjs";
import { ConfigError, OutdatedError, OverloadedError } from "../../base/errors.js";
import type { QueryList } from "../member/protocol.js";
import { type FollowedParts, FollowedQueries, type Outcome } from "../../store/queries/followed.js";
import { bareQuestion, bytesOf, MAX_FOLLOWED, type Question } from "../../store/queries/question.js";

/** The queries that a remote store follows. */
export class RemoteQueries {
  readonly followed: FollowedQueries;
  /** Emits once for all changes of the list that are made together, as by a `switchMap`. */
  readonly changes: Observable<void>;
  #edition = 0;
  /** How many members have lacked each query. */
  readonly #misses = new WeakMap<object, number>();

  constructor(
    private readonly memberCount: number,
    parts: Pick<FollowedParts, "ended" | "failures" | "subscriberCheck" | "checkReader">,
  ) {
    this.followed = new FollowedQueries({ ...parts, userOf: refuseCaller, admit: (question) => this.#admit(question) });
    this.followed.changed.subscribe(() => (this.#edition += 1));
    this.changes = this.followed.changed.pipe(
      debounce(() => Promise.resolve()),
      share(),
    );
  }

  get list(): QueryList {
    const queries = this.followed.all.map((query) => ({ id: query.id, ...bareQuestion(query) }));
    return { edition: this.#edition, queries };
  }

  get hasUnanswered(): boolean {
    return this.followed.all.some(({ answer }) => answer === undefined);
  }

  /** True if these answers were requested before a query that has its first answer by now. */
  wouldLeaveBehind(answers: ReadonlyMap<number, unknown> | null): boolean {
    return this.followed.all.some(({ id, answer }) => answer !== undefined && answers?.has(id) !== true);
  }

  /**
   * Like `FollowedQueries.show`. A query ends with an `OutdatedError` only once every member has lacked it.
   * @returns true if the next member should be tried.
   */
  show(outcomeOf: (id: number) => Outcome | undefined, between?: () => void): boolean {
    let isMissed = false;
    this.followed.show((query) => {
      const outcome = outcomeOf(query.id);
      if (outcome === undefined) return outcome;
      const misses =
        "error" in outcome && outcome.error instanceof OutdatedError ? (this.#misses.get(query) ?? 0) + 1 : 0;
      this.#misses.set(query, misses);
      if (misses === 0 || misses >= this.memberCount) return outcome;
      isMissed = true;
      return undefined;
    }, between);
    return isMissed;
  }

  #admit(question: Question): void {
    const all = [...this.followed.all, question];
    const advice = "follow fewer queries, or let one query answer more";
    if (all.length > MAX_FOLLOWED.queries) throw new OverloadedError("followed queries", MAX_FOLLOWED.queries, advice);
    if (bytesOf(all) > MAX_FOLLOWED.bytes)
      throw new OverloadedError("bytes of the arguments of followed queries", MAX_FOLLOWED.bytes, advice);
  }
}

/** @throws {ConfigError} if the options of `follow` have a token or a user. */
function refuseCaller(options: object): "" {
  if (!("token" in Object(options))) return refuseUser(options);
  const allowed = "left out, because a client follows with its own login; use `query`, or follow through a member";
  throw new ConfigError([{ option: "token", value: "(hidden)", allowed }]);
}

/** @throws {ConfigError} if the options of a client's call name a user. */
export function refuseUser(options: object): "" {
  if (!("user" in Object(options))) return "";
  const allowed = "left out, because only a member can name a user";
  throw new ConfigError([{ option: "user", value: (options as { readonly user: unknown }).user, allowed }]);
}
