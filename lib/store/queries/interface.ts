import type { Observable } from "rxjs";
import type { ReadOptions } from "../../base/call.js";

/**
 * Functions that answer questions about the state, by name. Each gets a context and one argument, which may be any plain
 * data from the network. It must be synchronous, change nothing, and return plain data.
 */
export type Queries<Context = never> = Readonly<Record<string, (context: Context, argument: never) => unknown>>;

/** The queries of a store that has none. */
export type NoQueries = object;

/** The queries of members whose program the compiler doesn't know. */
export type UnknownQueries = Readonly<Record<string, (context: never, argument?: unknown) => unknown>>;

/** The argument of a query, as a list with one element or none. */
export type ArgumentOf<F> = F extends (context: never, ...rest: infer Rest) => unknown
  ? Rest extends []
    ? [argument?: undefined]
    : Rest
  : never;

/** What a query returns. `undefined` arrives as null. */
export type AnswerOf<F> = F extends (...args: never[]) => infer T ? (T extends undefined ? null : T) : never;

/**
 * Emits the answer of a query, and again whenever it changes. Its value is undefined until the first answer. Once an
 * `AccessError` has ended the stream, reading its value throws that error.
 */
export interface LiveAnswer<T> extends Observable<T> {
  readonly value: T | undefined;
  readonly getValue: () => T | undefined;
}

/** A store with the option `queries`, or a remote store of such members. */
export interface Querying<Q> {
  /**
   * Runs a query once. Its answer includes every action whose `dispatch` has resolved before this call, in any process.
   * With `consistency: 'stale'`, a member answers from its own copy, even without a leader. That answer may be old, but
   * it includes the actions that this store has dispatched.
   * @throws {OutdatedError} if no member has a query of this name.
   * @throws {AccessError} if the client's grant lacks the query, or if the query throws this error.
   * @throws {EncodingError} if the argument or the answer is not plain data, or too large. A remote store gets it also in
   * place of any other exception of the query. Also throws the errors of `read`.
   */
  query<Name extends keyof Q & string>(
    name: Name,
    ...rest: [...ArgumentOf<Q[Name]>, options?: ReadOptions]
  ): Promise<AnswerOf<Q[Name]>>;
  /**
   * Follows a query while it has a subscriber. The first answer is that of `query`. Later ones never go back, and
   * `dispatch` resolves once they include its action. The errors of `query` end the stream, except for a timeout.
   * While the query has a subscriber, an equal call returns the same object.
   * @param rest the query's argument. `ReadOptions` may follow, as for `query`, and have no effect.
   * @example
   * page$.pipe(switchMap((page) => store.follow('todos', page))).subscribe({ next: render, error: showError });
   */
  follow<Name extends keyof Q & string>(
    name: Name,
    ...rest: [...ArgumentOf<Q[Name]>, options?: ReadOptions]
  ): LiveAnswer<AnswerOf<Q[Name]>>;
}
