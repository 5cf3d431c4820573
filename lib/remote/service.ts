import { AccessError, EncodingError, messageOf, OutdatedError, OverloadedError, StoppedError } from "../base/errors.js";
import { type CallSignal, isPromise } from "../base/ports.js";
import { encodeCommand, msgpackCodec } from "../codec/index.js";
import type { Attempt, Coordinator } from "../coordination/coordinator.js";
import type { ConnectedClient, Desk } from "../coordination/desk.js";
import { COORDINATION_FORMAT } from "../coordination/fields.js";
import { lockOfSchedule } from "../coordination/schedule-table.js";
import { Tally } from "../coordination/tally.js";
import { diagnoseMetrics } from "../events/diagnosis.js";
import { internalsOf } from "../events/internals.js";
import type { Reduced } from "../store/replicated-machine.js";
import type { LoggedResult, SessionCommand } from "../store/sessions/session-command.js";
import { hashed } from "../store/sessions/terms.js";
import type { ReplicatedStore } from "../store/store.js";
import { isCall } from "./calls.js";
import type { Answer, Call, Caller, Calls, DispatchRequest } from "./protocol.js";
import type { Rights } from "./rights.js";
import { type FrameSink, keyOf, type StreamLimits, Streams } from "./streams.js";
import { Views } from "./views.js";
import { misconfigured, toWire, unavailable, type WireError } from "./wire-errors.js";

export interface ServiceLimits extends StreamLimits {
  /** The largest view of the state, encoded. Default 4 MiB. */
  readonly maxViewBytes: number;
}

export const DEFAULT_SERVICE_LIMITS: ServiceLimits = {
  maxViewBytes: 4 << 20,
  maxStreams: 10_000,
  maxStreamsPerUser: 32,
  maxUnreadBytes: 64 << 20,
};

export type ServedStore = Pick<ReplicatedStore<unknown, unknown>, "served" | "read">;

interface ServiceParts {
  readonly desk: Desk;
  /** Null for the key-value service, which has only locks and schedules. */
  readonly store: ServedStore | null;
  readonly limits: ServiceLimits;
  /** Gets the errors that a client is not told about. Must not throw. */
  readonly onError: (error: unknown) => void;
}

/** A stream as its connection controls it. */
export interface OpenStream {
  /** Goes on with the rights that `authorize` has given anew. */
  changeRights(rights: Rights): void;
  /** @param error what the client is told. Without it, the client has gone. */
  end(error?: unknown): void;
}

const MAX_CALLS = { all: 50_000, ofUser: 1_024 };
const MAX_CALL_MS = 30_000;
const FIRST_READ_MS = 4_000;
/** A client without a stream counts as connected for this long after a call. */
const SEEN_MS = 30_000;
const MAX_SEEN = 10_000;

/**
 * Serves the clients of one member. It knows nothing of HTTP, so that simulations run it too. Clients are not trusted:
 * the service builds every command itself.
 */
export class StoreService {
  readonly desk: Desk;
  private readonly codec = msgpackCodec<unknown>();
  private readonly calls = new Tally(MAX_CALLS);
  private readonly state: { readonly store: ServedStore; readonly views: Views; readonly streams: Streams } | null;
  /** The clients that have called lately, the most recent last. */
  private readonly seen = new Map<string, ConnectedClient & { readonly at: number }>();
  private readonly listClients = (): Iterable<ConnectedClient> => this.clients();
  /** The first and the latest time at which the member was seen without a leader, without a break. */
  private leaderless = { from: 0, to: -Infinity };
  private isClosed = false;

  constructor(private readonly parts: ServiceParts) {
    const { desk, store, limits } = parts;
    this.desk = desk;
    const views = store && new Views(store.served, limits.maxViewBytes);
    const common = {
      clock: desk.clock,
      limits,
      problem: () => this.problem(),
      failureOf: (e: unknown) => this.viewFailure(e),
    };
    this.state = store &&
      views && { store, views, streams: new Streams({ ...common, views, shown: store.served.shown }) };
    desk.clientLists.add(this.listClients);
    desk.lifetime.add(() => this.close());
  }

  /** Never rejects. @param gone aborts when nobody waits for the answer any more. */
  async answer(call: unknown, caller: Caller, rights: Rights, gone?: CallSignal): Promise<Answer> {
    const { user } = rights;
    const exceeded = this.calls.exceeded(user);
    if (exceeded !== null)
      return { error: unavailable(new OverloadedError("calls", MAX_CALLS[exceeded], "retry later").message) };
    this.calls.add(user);
    try {
      if (!isCall(call)) throw new EncodingError("the member does not understand the call; upgrade its rxraft");
      if (this.isClosed) throw new StoppedError("stopping");
      this.noteSeen(caller, user);
      return { value: await this.execute(call, caller, rights, gone) };
    } catch (error) {
      return { error: this.failure(error) };
    } finally {
      this.calls.remove(user);
    }
  }

  /** Sends the view after a linearizable read, then its changes. @throws what `toWire` knows. */
  openStream(caller: Caller, rights: Rights, sink: FrameSink): OpenStream {
    const { store, streams } = this.requireState();
    if (this.isClosed) throw new StoppedError("stopping");
    const stream = streams.add(caller, rights.user, viewOf(rights), sink);
    const end = (error?: unknown): void => streams.end(stream, error === undefined ? null : this.failure(error));
    store.read({ timeoutMs: FIRST_READ_MS }).then(() => streams.begin(stream), end);
    return {
      end,
      changeRights({ user, view }) {
        if (user !== stream.user || view === null) streams.end(stream, unavailable("the client's rights have changed"));
        else streams.changeView(stream, view);
      },
    };
  }

  /** The calls of a client for one lock. @throws {AccessError} */
  coordinatorFor(name: string, { owner }: Pick<Caller, "owner">, { user, mayLock }: Rights): Coordinator {
    if (mayLock(name)) return this.desk.coordinatorOf({ user, owner });
    throw new AccessError("forbidden", `this client may not take the lock ${JSON.stringify(name)}`);
  }

  /** Ends the streams and refuses new calls, so that the clients move to another member. */
  close(): void {
    this.isClosed = true;
    this.desk.clientLists.delete(this.listClients);
    this.state?.streams.endAll("the member is stopping");
  }

  /** Returns what a client is told of an error. */
  failure(error: unknown): WireError {
    const known = toWire(error);
    if (known === null) this.parts.onError(error);
    return known ?? unavailable("the member has failed to answer; its log has the reason");
  }

  private async execute(call: Call, caller: Caller, rights: Rights, gone?: CallSignal): Promise<Calls[keyof Calls][1]> {
    const attempt = { timeoutMs: Math.min(call.timeoutMs, MAX_CALL_MS), signal: undefined };
    switch (call.type) {
      case "hello":
        return null;
      case "claim":
        return this.coordinatorFor(call.name, caller, rights).claim(call, attempt);
      case "wait":
        return this.coordinatorFor(call.name, caller, rights).wait(call, { ...attempt, signal: gone });
      case "release":
        // The right to a lock may have been taken away since. The id of the claim is proof enough.
        await this.desk.coordinatorOf({ user: rights.user, owner: caller.owner }).release(call, attempt);
        return null;
      case "schedule":
        return this.coordinatorFor(lockOfSchedule(call.step.name), caller, rights).schedule(call, attempt);
      case "open":
        this.requireWriter(rights);
        return this.propose({ type: "openSession", terms: { secret: call.secret, user: rights.user } }, attempt);
      case "close":
        this.requireWriter(rights);
        await this.propose({ type: "closeSession", session: call.session, terms: { secret: call.secret } }, attempt);
        return null;
      case "dispatch":
        return this.dispatch(call, caller, rights, attempt);
      case "read":
        return this.read(call.known, rights, attempt);
    }
  }

  private async dispatch(
    call: DispatchRequest,
    caller: Caller,
    rights: Rights,
    attempt: Attempt,
  ): Promise<Calls["dispatch"][1]> {
    const { store, streams } = this.requireState();
    const { version, actionCodec, hasResult } = store.served;
    const allow = this.requireWriter(rights);
    if (call.version > version) throw tooOld(version, call.version);
    const action = this.decodeAction(call.action);
    // No `await` for a plain answer, so that actions reach the log in the order of their calls.
    const verdict = this.ask(allow, action);
    if ((isPromise(verdict) ? await verdict : verdict) !== true)
      throw new AccessError("forbidden", "this client may not dispatch this action");
    const { session, secret, sequence, ackedThrough, key } = call;
    // Members hash what their own codec writes, so that a key means the same to them.
    const bytes = key === undefined ? call.action : encodeCommand(actionCodec, action, Infinity);
    const terms = { secret, ...(key !== undefined && { user: rights.user }), ...hashed(call, bytes) };
    const result = await this.propose(
      { type: "command", session, sequence, ackedThrough, command: action, terms },
      attempt,
    );
    if (result.type === "applied" || result.type === "forgotten") streams.flush(caller, rights.user);
    return { ...result, hasResult };
  }

  private decodeAction(bytes: Uint8Array): unknown {
    try {
      return this.codec.decode(bytes);
    } catch (error) {
      throw new EncodingError(`the action is not plain data: ${messageOf(error)}`);
    }
  }

  private ask(allow: NonNullable<Rights["allow"]>, action: unknown): unknown {
    const refuse = (error: unknown): false => (this.parts.onError(error), false);
    try {
      const verdict = allow(action);
      return isPromise(verdict) ? verdict.catch(refuse) : verdict;
    } catch (error) {
      return refuse(error);
    }
  }

  private async propose<R = Reduced>(
    command: Partial<SessionCommand<unknown>>,
    attempt: Attempt,
  ): Promise<LoggedResult<R>> {
    const { desk } = this;
    const stamped = { ...command, wallTime: desk.clock.wallTime(), format: COORDINATION_FORMAT };
    return (await desk.propose<LoggedResult<R>>(stamped, desk.limitsOf("dispatch", attempt))).value;
  }

  private async read(known: number | undefined, rights: Rights, { timeoutMs }: Attempt): Promise<Uint8Array | null> {
    const { store, views } = this.requireState();
    const view = viewOf(rights);
    await store.read({ timeoutMs });
    if (store.served.shown.value.index === known) return null;
    try {
      return views.update(view).frame;
    } catch (error) {
      throw new EncodingError(this.viewFailure(error).message);
    } finally {
      views.forget();
    }
  }

  /** A view that fails on one member fails on all, so the client must not try again. */
  private viewFailure(error: unknown): WireError {
    this.parts.onError(error);
    const own =
      error instanceof EncodingError
        ? error
        : new EncodingError("the view has failed; the member's log has the reason");
    return toWire(own) as WireError; // every EncodingError has a form for the wire
  }

  /** A member that is cut off doesn't know how old its state is. Its clients should try another one. */
  private problem(): string | null {
    const { metrics } = this.desk.node;
    const { leaderId, isOutdated } = metrics.value;
    if (isOutdated) return "the member needs a newer version of the application";
    if (leaderId !== null) return ((this.leaderless.to = -Infinity), null);
    const now = this.desk.clock.now();
    this.leaderless = { from: now - this.leaderless.to < 1_000 ? this.leaderless.from : now, to: now };
    const limitMs = 3 * (internalsOf(metrics)?.restart().electionTimeoutMaxMs ?? 1_000);
    return now - this.leaderless.from >= limitMs ? diagnoseMetrics(metrics.value) : null;
  }

  private requireState(): NonNullable<StoreService["state"]> {
    if (this.state !== null) return this.state;
    throw misconfigured(
      "the key-value service has locks and schedules, but no state and no actions; connect with `state: false`",
    );
  }

  private requireWriter({ allow }: Rights): NonNullable<Rights["allow"]> {
    this.requireState();
    if (allow !== null) return allow;
    throw new AccessError(
      "forbidden",
      "this client may not dispatch; it needs the role write, or a grant with `allow`",
    );
  }

  private noteSeen(caller: Caller, user: string): void {
    const [key, at] = [keyOf(caller, user), this.desk.clock.now()];
    if (at - (this.seen.get(key)?.at ?? -Infinity) < 1_000) return;
    this.seen.delete(key);
    this.seen.set(key, { user, owner: caller.owner, hasStream: false, at });
    for (const [oldest, client] of this.seen) {
      if (this.seen.size <= MAX_SEEN && at - client.at < SEEN_MS) break;
      this.seen.delete(oldest);
    }
  }

  private clients(): Iterable<ConnectedClient> {
    const clients = new Map<string, ConnectedClient>();
    for (const [key, { at, ...client }] of this.seen)
      if (this.desk.clock.now() - at < SEEN_MS) clients.set(key, client);
    for (const { caller, user } of this.state?.streams.all ?? [])
      clients.set(keyOf(caller, user), { user, owner: caller.owner, hasStream: true });
    return clients.values();
  }
}

function viewOf({ view }: Rights): NonNullable<Rights["view"]> {
  if (view !== null) return view;
  throw new AccessError("forbidden", "this client's grant has no `view`; give it one, or connect with `state: false`");
}

function tooOld(version: number, needed: number): OutdatedError {
  const message = `the client has version ${needed} of the application, but the member has only version ${version}; upgrade the members first`;
  return Object.assign(new OutdatedError(version, needed, null), { message });
}
