import { BehaviorSubject, defer, map, Observable, of, Subject, switchMap } from "rxjs";
import { inCurrentContext } from "../../base/async-context.js";
import { Interruption, listen } from "../../base/call.js";
import { AccessError, messageOf, TimeoutError, TransportError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import { type CallSignal, isPromise } from "../../base/ports.js";
import type { Attempt, PatientAttempt } from "../../store/coordination/coordinator.js";
import { diagnosisOf } from "../../store/coordination/retrying.js";
import type { ClockAndRandom } from "../../store/coordination/clock-and-random.js";
import type { Answer, Call, CallFields, Calls, Identity, Link } from "../member/protocol.js";
import { fromWire, isSlow } from "../member/wire-errors.js";
import { ClientUser } from "./client-user.js";
import { type Identifier, identifier } from "./credentials.js";
import { CallerError, HandlerError, NoStoreError, UnsentError } from "./link-errors.js";
import { classify, type Failure, refusalIn } from "./link-failures.js";
import { BALANCED_MEMBERS, CREDENTIALS_MS, MEMBER_SHARE } from "./tuning.js";

/**
 * Tells the credentials of its caller. Call it only in the async context of the call that needs them.
 * @throws {CallerError | ConfigError} if a function of the application fails, or returns nonsense.
 */
export type Identify = () => Identity | Promise<Identity>;

/** The limits of a call, and how it gets its credentials. */
export interface CallLimits extends Limits {
  readonly identify: Identify;
  /** True if the call has the option `token`. */
  readonly hasToken?: boolean;
}

export interface LinkSettings extends ClockAndRandom {
  /** Default: the links have their own credentials. */
  readonly identify?: Identifier;
  /** The position of the link to begin with. Default: a random one. */
  readonly firstLink?: number;
}

/** With a `deadline`, `timeoutMs` limits only silence: an attempt goes on until then while its bytes are moving. */
export interface LinkAttempt extends Attempt {
  readonly deadline?: number;
  /** Default: `Links.identify`. */
  readonly identify?: Identify | undefined;
}

/** What was known when a request began. */
export interface Departure {
  readonly identity: Identity;
  /** Grows with each request. A later one gets a later grant. */
  readonly serial: number;
}

/** The value of a member's answer, and the user whom the member has named. */
export interface Reply<T extends keyof Calls = keyof Calls> extends Departure, Pick<CallFields, "user"> {
  readonly value: Calls[T][1];
}

export const TOO_SLOW = "the data is still under way on a slow link; raise timeoutMs";

/** The links to all members. A client uses one of them until it fails, then the next. */
export class Links {
  /** Emits the link that has answered the latest request; null if none could. */
  readonly answering = new BehaviorSubject<Link | null>(null);
  /** Emits when a call has failed, perhaps only because of its caller's credentials. The store's own may still work. */
  readonly suspicions = new Subject<void>();
  /** Abort it after the last request. It ends the lookups of credentials. */
  readonly closed = new AbortController();
  readonly user: ClientUser;
  /** The credentials with which the store checks its connection. They are found in the async context of `connect`. */
  readonly identifyStore: Identify;
  readonly peek: Identifier["peek"];
  /** The client's credentials in the latest request. A page that is being left can't wait for `identify`. */
  latest: Identity | undefined;
  /** That of the latest request in the async context of `connect`. */
  #ownBearer: Identity["bearer"] | undefined;
  readonly #identifier: Identifier;
  #serial = 0;
  /** That of the latest request that a member has served. */
  #servedSerial = 0;
  #position: number;
  /** Why each link has failed last, until it works again. */
  readonly #problems = new Map<Link, string>();
  #hasWorked = false;

  constructor(
    private readonly links: readonly Link[],
    private readonly settings: LinkSettings,
  ) {
    this.user = new ClientUser(settings.clock);
    this.user.refusals.subscribe(() => this.#noteOutage(true));
    this.#identifier = settings.identify ?? identifier({});
    this.peek = this.#identifier.peek;
    this.identifyStore = inCurrentContext(() => this.#identifier("store", CREDENTIALS_MS, [this.closed.signal]));
    this.#position = settings.firstLink ?? Math.floor(settings.random() * links.length); // spreads the clients over the members
  }

  get count(): number {
    return this.links.length;
  }

  /** How many members may be behind the links. */
  get memberCount(): number {
    return this.count === 1 ? BALANCED_MEMBERS : this.count;
  }

  get current(): Link {
    return this.links[this.#position] as Link;
  }

  /** That of the latest request. */
  get serial(): number {
    return this.#serial;
  }

  /** See `Identify`. */
  readonly identify = (leftMs = CREDENTIALS_MS, signal?: CallSignal, token?: string): ReturnType<Identify> =>
    this.#identifier(token ? "option" : "caller", leftMs, [signal, this.closed.signal], token);

  /**
   * Makes one attempt at a call. If a link fails at once, the attempt goes on with the next, and so at most once around.
   * A member that refuses the client may have other tokens or an older version than the others, so they are asked too.
   * @param onDoubt called when the call may have reached a member that has not told its outcome. It may change
   * `request` for the next link.
   * @throws {TransportError | TimeoutError} if the call is worth another attempt. Otherwise a member's refusal.
   */
  async call<T extends keyof Calls>(
    type: T,
    request: Calls[T][0] & CallFields,
    attempt: LinkAttempt,
    onDoubt?: (error: unknown) => void,
  ): Promise<Reply<T>> {
    const { clock } = this.settings;
    const deadline = clock.now() + attempt.timeoutMs;
    const first = this.#position;
    const failures: Failure[] = [];
    let round = this.count;
    for (let tried = 0; tried < round && (tried === 0 || clock.now() < deadline); tried += 1) {
      const position = (first + tried) % this.count;
      const link = this.links[position] as Link;
      // What every link refuses is the caller's own trouble. A move would put the actions of other callers out of order.
      const moveHere = (): void => {
        if (this.#position === first) this.#position = position;
      };
      const sent: { departure?: Departure } = {};
      const callerOf = (): Identity["source"] | undefined => {
        const identity = sent.departure?.identity;
        const isStore = attempt.identify === this.identifyStore || (identity && identity.bearer === this.#ownBearer);
        return isStore ? "store" : identity?.source;
      };
      (attempt as PatientAttempt).whenSlow?.(
        (afterMs) => (moveHere(), this.#passOver(link, afterMs, callerOf() === "store")),
      );
      const timeoutMs = tried === 0 ? attempt.timeoutMs : deadline - clock.now();
      let answer: Answer | undefined;
      try {
        // A spread before new fields would give each call a hidden class of its own.
        const call = Object.assign({}, request, { type, timeoutMs: Math.ceil(MEMBER_SHARE * timeoutMs) }) as Call;
        answer = await this.#send(link, call, { ...attempt, timeoutMs }, sent);
        const reply = this.#replyOf<T>(answer, sent.departure as Departure);
        moveHere();
        this.#servedSerial = reply.serial;
        // Only the client's own login makes it live again. The stream would resume in the context of this call.
        if (reply.identity.source !== "option" || this.answering.value) this.noteSuccess(link);
        return reply;
      } catch (thrown) {
        const error = this.meaningOf(thrown);
        const caller = callerOf();
        const isOvertaken = this.#servedSerial > (sent.departure?.serial ?? 0);
        const failure = classify(link, thrown, error, caller, answer !== undefined, isOvertaken);
        const { judgement, movesOn } = failure;
        const isAborted = attempt.signal?.aborted === true;
        const isUnsent = error instanceof UnsentError && !error.wasReturned;
        if (isAborted || (judgement === "again" && !isUnsent)) onDoubt?.(error);
        // A member's own refusal concerns one call. That of a middleware or of `authorize` shuts its credentials out.
        if (answer === undefined && error instanceof AccessError && caller !== "option") {
          if (caller === "store") this.#problems.set(link, error.message);
          this.#noteOutage(caller === "store");
        }
        if (isAborted || judgement === "giveUp") throw error;
        if (movesOn) moveHere();
        if (failure.scope === "caller") link.reconnect?.();
        else this.noteFailure(link, error, movesOn);
        if (this.count === 1) round = answer === undefined || isSlow(error) ? tried + 1 : BALANCED_MEMBERS;
        failures.push(failure);
      }
    }
    throw refusalIn(failures, type, round) ?? this.#endRound(failures, type, attempt, deadline);
  }

  /** One call on one link, without a time limit. Emits null at each sign of life, and then the reply. */
  ask(link: Link, call: Call, onDeparture?: (departure: Departure) => void): Observable<Reply | null> {
    return this.request((departure) => {
      onDeparture?.(departure);
      return answerTo(call, link, departure.identity).pipe(map((answer) => answer && this.#replyOf(answer, departure)));
    });
  }

  /** Begins a request for each subscriber, once its credentials are known. */
  request<T>(begin: (departure: Departure) => Observable<T>): Observable<T> {
    return defer(() => {
      const departure = this.#depart();
      return isPromise(departure) ? departure : of(departure);
    }).pipe(switchMap(begin));
  }

  /**
   * Once a member has answered, the URLs are not wrong, and a 404 or a page comes from a proxy during a deployment. It may
   * stand for a member that has failed in the middle of the call.
   */
  meaningOf(error: unknown): unknown {
    if (!(error instanceof NoStoreError && this.#hasWorked)) return error;
    return new TransportError(`no store answers there at the moment (${error.answer})`);
  }

  noteSuccess(link: Link): void {
    this.#hasWorked = true;
    this.#problems.delete(link);
    this.answering.next(link === this.current ? link : (this.answering.value ?? link)); // a late answer is no move;
  }

  /** Moves on to the next link, unless another failure has done that already. */
  noteFailure(link: Link, error: unknown, movesOn = true): void {
    this.#problems.set(link, diagnosisOf(error) ?? messageOf(error));
    link.reconnect?.();
    if (movesOn && link === this.current) this.#position = (this.#position + 1) % this.count;
  }

  diagnose(ownProblems: readonly [Link, string][] = []): string {
    const problems = [...new Map([...this.#problems, ...ownProblems])].map(
      ([{ name }, problem]) => `${name}: ${problem}`,
    );
    return problems.length === 0 ? `${this.current.name} has not answered yet` : problems.join("; ");
  }

  #depart(identify: Identify = this.identify): Departure | Promise<Departure> {
    const serial = (this.#serial += 1);
    const departureOf = (identity: Identity): Departure => {
      if (identity.source !== "option") this.latest = identity;
      if (identity.source === "store" || serial === 1) this.#ownBearer = identity.bearer;
      return { identity, serial };
    };
    const identity = identify();
    return isPromise(identity) ? identity.then(departureOf) : departureOf(identity);
  }

  /** @throws the member's refusal. */
  #replyOf<T extends keyof Calls>(answer: Answer, { identity, serial }: Departure): Reply<T> {
    this.user.check(answer.user, identity);
    if ("error" in answer) throw fromWire(answer.error);
    return { value: answer.value as Calls[T][1], user: answer.user, identity, serial };
  }

  /** Notes that no link has served an attempt that had time until `deadline`, and returns its error. */
  #endRound(failures: readonly Failure[], type: keyof Calls, attempt: LinkAttempt, deadline: number): Error {
    // A visitor's last attempt may have been too short for any member.
    const isLast = deadline >= (attempt.deadline ?? Infinity);
    this.#noteOutage(failures.every(({ scope, caller }) => scope === "client" && (caller === "store" || !isLast)));
    const own = failures.filter(({ scope }) => scope === "caller");
    const diagnosis = this.diagnose(own.map(({ link, error }) => [link, messageOf(error)]));
    // A member whose share of the time was too short needs a longer attempt, which a `TimeoutError` brings.
    const isTimeUp = attempt.deadline !== undefined && deadline - this.settings.clock.now() < attempt.timeoutMs / 4;
    if (isTimeUp && own.length === 0) return new TimeoutError(type, attempt.timeoutMs, { diagnosis });
    if (failures.some(({ error }) => error instanceof HandlerError)) return new HandlerError(diagnosis);
    return new (own.length > 0 ? CallerError : TransportError)(diagnosis);
  }

  #noteOutage(isCertain: boolean): void {
    this.user.context.runInAsyncScope(() => (isCertain ? this.answering.next(null) : this.suspicions.next()));
  }

  /** Moves on from a link whose answer may still come, and says what is known of all links. */
  #passOver(link: Link, afterMs: number, isAsStore: boolean): string {
    this.noteFailure(link, this.#problems.get(link) ?? `no answer within ${afterMs} ms`);
    this.#noteOutage(isAsStore);
    return this.diagnose();
  }

  /** @param sent gets the departure, once the credentials are known. */
  #send(link: Link, call: Call, attempt: LinkAttempt, sent: { departure?: Departure }): Promise<Answer> {
    const { timeoutMs, signal, deadline = -Infinity, identify } = attempt;
    const { clock } = this.settings;
    const ended = new Interruption();
    return new Promise((resolve, reject) => {
      const end = (reason: unknown): void => {
        release();
        ended.abort(reason);
        reject(reason as Error);
      };
      const release = (): void => {
        cancelTimer();
        stopListening();
      };
      let movedAt = -Infinity;
      let identifiedAt = -Infinity;
      const watch = (ms: number, since: number): (() => void) =>
        clock.schedule(ms, () => {
          const now = clock.now();
          // The wait for the credentials is no silence of the member.
          const silentSince = sent.departure ? Math.max(movedAt, identifiedAt) : now;
          const leftMs = Math.min(silentSince + timeoutMs, deadline) - now;
          if (silentSince > since && leftMs > 0) return void (cancelTimer = watch(leftMs, silentSince));
          if (!sent.departure) return end(new CallerError("the function `token` or `headers` has not answered"));
          const isSlow = now >= deadline && now < movedAt + timeoutMs;
          const diagnosis = isSlow ? TOO_SLOW : `no answer within ${Math.ceil(timeoutMs)} ms`;
          end(new TimeoutError(call.type, timeoutMs, { diagnosis }));
        });
      let cancelTimer = watch(timeoutMs, movedAt);
      const stopListening = listen(signal, () => end(signal?.reason));
      if (signal?.aborted === true) return end(signal.reason);
      const exchange = async (): Promise<void> => {
        const departing = this.#depart(identify);
        const departure = isPromise(departing) ? await departing : departing;
        ended.throwIfAborted();
        sent.departure = departure;
        if (departure !== departing) identifiedAt = clock.now();
        const answer = await link.call(call, ended, () => (movedAt = clock.now()), departure.identity);
        release();
        resolve(answer);
      };
      exchange().catch(end);
    });
  }
}

/** One call without a time limit. Emits null at each sign of life, and then the answer. Unsubscribing cancels it. */
export function answerTo(call: Call, link: Link, identity?: Identity): Observable<Answer | null> {
  return new Observable((subscriber) => {
    const ended = new Interruption();
    link
      .call(call, ended, () => subscriber.next(null), identity)
      .then(
        (answer) => {
          subscriber.next(answer);
          subscriber.complete();
        },
        (error: unknown) => subscriber.error(error),
      );
    return () => ended.abort(null);
  });
}
