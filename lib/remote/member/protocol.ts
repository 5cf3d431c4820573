/** What a remote store and a member say to each other. All of it is plain data, and travels as MessagePack. */
import type { Observable } from "rxjs";
import type { AsyncContext } from "../../base/async-context.js";
import type { CallSignal } from "../../base/ports.js";
import type { Delta, Signature } from "../../base/codec/delta.js";
import type { ClaimId, ClaimRequest, ClaimState } from "../../store/coordination/claim.js";
import type { WaitRequest, WillStanding } from "../../store/coordination/coordinator.js";
import type { ScheduleProgress } from "../../store/coordination/schedule-table.js";
import type { ScheduleRequest } from "../../store/coordination/tables.js";
import type { LogIndex } from "../../core/entry.js";
import type { Question } from "../../store/queries/question.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";
import type { LoggedResult, SessionId } from "../../store/sessions/session-command.js";
import type { Conditions } from "../../store/sessions/command-meta.js";
import type { Patch } from "../../base/codec/patch.js";
import type { WireError } from "./wire-errors.js";

/** Later versions add calls and fields. A member refuses a call that it doesn't know, and a client skips such a frame. */
export const PROTOCOL = 1;

/** A stream sends something at least this often. */
export const HEARTBEAT_MS = 2_000;

/** A client renews its stream this often. Without a renewal for twice as long, its member ends the stream. */
export const RENEWAL_MS = 15_000;

/** The most calls in one request. */
export const MAX_BATCH = 256;

/** For how long a member holds an action back until the previous one has come. */
export const REORDER_MS = 800;

/** Names a remote store, for its own streams and for the dashboard. Nothing trusts it. */
export interface Caller {
  /** Random, and then `-v` and the client's `version`, if that is above 0. */
  readonly id: string;
  readonly owner: string;
}

export function callerOf(secret: string, version: number, owner: string): Caller {
  return { id: version > 0 ? `${secret}-v${version}` : secret, owner };
}

export function versionOfCaller({ id }: Caller): number {
  return Number(/-v(\d+)$/.exec(id)?.[1] ?? 0);
}

interface OfSession {
  readonly session: SessionId;
  readonly secret: string;
}

/** Any call may have these. */
export interface CallFields {
  /** A member refuses the call if its request is that of another user. */
  readonly user?: string | undefined;
  /** True if an earlier attempt has run out of time, and so its entry may be about to commit. */
  readonly isRepeat?: boolean | undefined;
}

export interface DispatchRequest extends OfSession, CallFields, Conditions {
  readonly sequence: number;
  readonly ackedThrough: number;
  /** As MessagePack. */
  readonly action: Uint8Array;
  /** These two are as in a `Question`. */
  readonly buffers?: readonly number[];
  readonly hasOptions?: boolean;
  /** The version of the reducer for which the client was written. */
  readonly version: number;
  /** Promises that the client calls `stay` while its session has wills. */
  readonly isRenewing: true;
  /** The time limit of the whole call, with all its attempts. */
  readonly limitMs: number;
  /** What was left of it when this attempt began. */
  readonly leftMs: number;
  /** Numbers the actions whose requests are under way side by side. An action that is sent again gets a new number. */
  readonly ticket?: number;
}

/** An action that must not overtake the one with the previous `ticket`, which may be in another request. */
export interface PipelinedRequest extends DispatchRequest {
  readonly ticket: number;
  /** The `sequence` of that action. */
  readonly after: number;
}

export interface QueryRequest extends Question {
  /** Makes the query stale: a member whose state has the action at this index needs no read. */
  readonly minIndex?: LogIndex;
  readonly maxStalenessMs?: number | undefined;
}

export interface AskedQuery extends Question {
  /** Names the query in the frames. A client never uses an id twice. */
  readonly id: number;
}

/** All queries that a client follows. A member ignores a list whose `edition` is not above that of its last one. */
export interface QueryList {
  readonly edition: number;
  readonly queries: readonly AskedQuery[];
}

/** What a client wants of a stream or a read, if that is not just the view. */
export interface Following extends QueryList {
  readonly hasView: boolean;
  /** Describes the encoded view and answers that the client has. The first frame may then have deltas. */
  readonly has?: Signature;
}

export function isOnlyView(following: Following | undefined): boolean {
  return following === undefined || (following.hasView && following.queries.length === 0);
}

interface ReadRequest {
  /** The answer is null if the state has this index. With `isPoll`, that state may lag as a stream's does. */
  readonly known?: LogIndex;
  readonly isPoll?: boolean;
  readonly following?: Following;
  /** Those of the views that the client has. */
  readonly tags?: readonly string[];
  /** If no tag matches and the view is large, the answer is null. The client then asks for a delta. */
  readonly prefersDelta?: boolean;
}

interface OfStream {
  /**
   * From the `Greeting`, because a member may still have a stream that its client has left. Until the greeting has
   * arrived, it is missing, and any stream of the caller counts.
   */
  readonly stream?: string | undefined;
}

/** For each type of call: its request, and the value of its answer. */
export interface Calls {
  /** With `needsLeader`, a member that could serve no other call refuses this one too. */
  hello: [{ readonly needsLeader?: boolean }, null];
  claim: [ClaimRequest, ClaimState];
  wait: [WaitRequest, number | null];
  release: [ClaimId, null];
  schedule: [ScheduleRequest, ScheduleProgress];
  open: [{ readonly secret: string } & CallFields, LoggedResult<never>];
  /** `by` comes with the refusal of a store that has no reducer. */
  dispatch: [
    DispatchRequest,
    LoggedResult<Reduced> & { readonly by?: "store"; readonly hasResult?: boolean; readonly hasWills?: true },
  ];
  /** The answer is null, and the call has no effect, if the previous action has not come in time. */
  dispatchAfter: [PipelinedRequest, Calls["dispatch"][1] | null];
  /** Renews the wills of a session. */
  stay: [OfSession, WillStanding];
  close: [OfSession, null];
  /** The answer is the first frame of a stream, or null. */
  read: [ReadRequest, Uint8Array | null];
  /** The answer is an encoded `view` frame. In a batch, it is null if the client must send the query again. */
  query: [QueryRequest, Uint8Array];
  /** Replaces the queries of the caller's stream. The answer is false if this member has no such stream. */
  follow: [QueryList & OfStream, boolean];
  /** Gives the caller's stream the rights of this request. The answer is false if this member has no such stream. */
  renew: [OfStream, boolean];
}

export type Call = {
  [T in keyof Calls]: { readonly type: T; readonly timeoutMs: number } & CallFields & Calls[T][0];
}[keyof Calls];

export type QueryCall = Extract<Call, { type: "query" }>;

export type Answer = ({ readonly value: unknown } | { readonly error: WireError }) & {
  /** Whose request the member has seen; "" for a role. Missing if the member has not looked at the call. */
  readonly user?: string;
};

/** Precedes the first view of a stream. */
export interface Greeting {
  readonly type: "greeting";
  readonly stream: string;
  readonly user: string;
}

/** `index` is that of the last action in the state. A `patch` applies to the view after the stream's previous frame. */
export type Frame =
  | Greeting
  /** A `tag` names one frozen object of one handler. `same` stands for the view with a tag that the request has named. */
  | { readonly type: "view"; readonly index: LogIndex; readonly tag?: string | undefined; readonly view: unknown }
  | { readonly type: "same"; readonly index: LogIndex; readonly tag: string }
  | { readonly type: "patch"; readonly index: LogIndex; readonly patch: Patch }
  /** Stands for a `view` frame. It gives the encoded view, from what the request has named in `has`. */
  | { readonly type: "delta"; readonly index: LogIndex; readonly tag?: string; readonly delta: Delta }
  /** The view and each answer are an encoded `view`, `delta` or `patch` frame. What has not changed is left out. */
  | {
      readonly type: "answers";
      readonly index: LogIndex;
      readonly view: Uint8Array | null;
      readonly answers: readonly (readonly [id: number, news: Uint8Array | WireError])[];
    }
  | { readonly type: "heartbeat" }
  | { readonly type: "end"; readonly error: WireError };

/** The credentials of one call. */
export interface Identity {
  readonly headers: Readonly<Record<string, string>>;
  /** Whether a page sends its cookies to a foreign site too. */
  readonly hasCookies?: boolean;
  /** `option`: the call's own `token`. `store`: the client's credentials, in the context of `connect`. `caller`: in that of the call. */
  readonly source: "option" | "store" | "caller";
  /**
   * The same object for equal credentials, and only their calls may share a request. Tracing headers don't count.
   * `user` is whom a member has last named for them. For the client's own, that is only ever the client's user.
   */
  readonly bearer: { user?: string | undefined };
  /** In which the request is made, because a program may have wrapped `fetch`. Null for the empty context. */
  readonly context: AsyncContext | null;
}

/** A client's way to one member. It may lose, delay and double calls, but a stream keeps its order until it breaks. */
export interface Link {
  /** Names the member in errors. */
  readonly name: string;
  /**
   * May never settle.
   * @param onLife called while a long request or its answer is under way, or the calls ahead of this one are.
   * @throws {TransportError | AccessError | ConfigError} if no member has answered.
   */
  call(call: Call, signal: CallSignal, onLife?: () => void, identity?: Identity): Promise<Answer>;
  /** Makes the next call use a new connection, which a load balancer may lead to another member. */
  reconnect?(): void;
  /** Emits whether the link can spare a connection for `frames`. Default: always. */
  readonly mayStream?: Observable<boolean>;
  /** Emits each encoded `Frame`, and null when a part of one has arrived. Errors like `call`, and never completes. */
  frames(following?: Following, identity?: Identity): Observable<Uint8Array | null>;
}
