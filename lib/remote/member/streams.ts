import { pairwise, Subscription } from "rxjs";
import type { Demand } from "../../base/demand.js";
import { OverloadedError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { digestOf } from "../../base/codec/digest.js";
import { msgpackCodec } from "../../base/codec/index.js";
import type { OpenStreams } from "../../store/coordination/open-streams.js";
import { type Capacity, UserCounts } from "../../store/coordination/user-counts.js";
import type { LogIndex } from "../../core/entry.js";
import type { Served } from "../../store/store.js";
import { Backlog } from "./backlog.js";
import type { SentState } from "./sent-state.js";
import { type Caller, type Calls, type Frame, HEARTBEAT_MS, RENEWAL_MS } from "./protocol.js";
import type { Rights } from "./rights.js";
import type { FairScheduler } from "./fair-scheduler.js";
import type { Views } from "./views.js";
import { unavailable, type WireError } from "./wire-errors.js";

/** The connection of one stream. */
export interface FrameSink {
  /**
   * Calls `onWritten` once the frame has left this process, but not during this call, and until then or `end`, `onProgress`
   * whenever a part of a long frame has left. Many streams may get one frame.
   */
  write(frame: Uint8Array, onWritten: () => void, onProgress?: () => void): void;
  /** Closes the connection. @param isStuck true if the client has not taken an earlier frame, which is then dropped. */
  end(isStuck: boolean): void;
}

export interface StreamLimits {
  /** The most streams of the state that a handler keeps open. Default 10 000. */
  readonly maxStreams: number;
  /** The most streams of one user. Clients with a role don't count as a user. Default 32. */
  readonly maxStreamsPerUser: number;
  /**
   * The memory for what clients have not read yet. Beyond it, the client that has kept its member waiting longest is
   * disconnected, first of the users who have more than an eighth. Default 64 MiB.
   */
  readonly maxUnreadBytes: number;
}

/** One client's stream. It has no queue: it remembers what it has sent, and then sends the difference. */
export interface Stream {
  /** Differs from that of every other stream of the caller, on any member. */
  readonly id: string;
  readonly caller: Caller;
  readonly user: string;
  readonly sink: FrameSink;
  readonly noteClosed: () => void;
  /** Has the rights of the request that has opened or renewed the stream last. */
  readonly sentState: SentState;
  /** From this time on, the rights are too old, and the stream begins no frame. */
  lapsesAt: number;
  /** True once a linearizable read has ended. */
  hasBegun: boolean;
  /** True while the stream waits for its turn. */
  isQueued: boolean;
  /** The index in the last frame. Actions of others that leave the view alone wait for the next sign of life. */
  toldIndex: LogIndex;
  /** True if the stream must send the current index, even if the view is the same. */
  isOwed: boolean;
  /** When the last frame was written, or a part of it has left. */
  writtenAt: number;
}

interface StreamsParts {
  /** Names this run of the member. */
  readonly runId: string;
  readonly clock: Clock;
  readonly shown: Served<unknown, unknown>["shown"];
  readonly catchUp: () => void;
  /** See `NodeInternals.promptEntries`. */
  readonly promptEntries: Demand;
  readonly views: Views;
  readonly scheduler: FairScheduler;
  readonly list: OpenStreams;
  readonly limits: StreamLimits;
  /** Says why this member's state is not up to date; null if it is. Called every `TICK_MS`. */
  readonly problem: () => string | null;
  /** Reports an exception of a view, and returns what the client is told. */
  readonly failureOf: (error: unknown) => WireError;
}

/** The least time between two rounds of updates. */
const ROUND_MS = 50;
const TICK_MS = 250;
/** A client that reads nothing for this long is disconnected, because its stream keeps an old state alive. */
const STALL_MS = 30_000;
const RIGHTS_MS = 2 * RENEWAL_MS;

/** Sends the state to the clients of one member. */
export class Streams {
  private readonly codec = msgpackCodec<Frame>();
  private readonly heartbeat = this.codec.encode({ type: "heartbeat" });
  /** By the user and the id of the client. */
  private readonly open = new Map<string, Stream>();
  private readonly tally: UserCounts;
  /** The streams whose last frame has not left yet. They get nothing more meanwhile. */
  private readonly blocked = new Map<Stream, Uint8Array>();
  private readonly backlog: Backlog<Stream>;
  /** How many blocked streams have each frame. */
  private readonly unread = new Map<Uint8Array, number>();
  private unreadBytes = 0;
  /** Closed while there are no streams, so that a member without clients pays nothing. */
  private activity = Subscription.EMPTY;
  private cancelRound: (() => void) | null = null;
  private added = 0;
  private roundAt = -Infinity;

  constructor(private readonly parts: StreamsParts) {
    this.tally = new UserCounts({ all: parts.limits.maxStreams, ofUser: parts.limits.maxStreamsPerUser });
    this.backlog = new Backlog(parts.limits.maxUnreadBytes);
  }

  get isEmpty(): boolean {
    return this.open.size === 0;
  }

  /** Adds a stream, which sends nothing before `begin`. @throws {OverloadedError} */
  add(caller: Caller, user: string, sentState: SentState, sink: FrameSink): Stream {
    const { clock, limits } = this.parts;
    const earlier = this.open.get(keyOf(caller, user));
    if (earlier !== undefined) this.end(earlier, unavailable("the client has opened another stream"));
    const exceeded = this.tally.exceeded(user);
    if (exceeded !== null) throw tooManyStreams(exceeded, limits);
    const times = { writtenAt: clock.now(), lapsesAt: clock.now() + RIGHTS_MS };
    const stream = {
      id: digestOf([this.parts.runId, clock.now(), (this.added += 1)]).text,
      caller,
      user,
      sentState,
      sink,
      noteClosed: this.parts.list.noteOpened(caller.id, { owner: caller.owner, user }),
      hasBegun: false,
      isQueued: false,
      toldIndex: -1,
      isOwed: false,
      ...times,
    };
    this.tally.add(user);
    this.open.set(keyOf(caller, user), stream);
    if (this.activity.closed) this.activate();
    return stream;
  }

  /** Sends the greeting and the whole view. Call it after a linearizable read. */
  begin(stream: Stream): void {
    if (!this.isOpen(stream)) return;
    stream.sink.write(this.codec.encode({ type: "greeting", stream: stream.id, user: stream.user }), () => undefined);
    stream.hasBegun = true;
    this.send(stream);
  }

  /** @param id default: any. */
  find(caller: Caller, user: string, id?: string): Stream | undefined {
    const stream = this.open.get(keyOf(caller, user));
    return id === undefined || id === stream?.id ? stream : undefined;
  }

  /** Lets a client's stream go on with fresh rights. Returns false if it has none here. @throws {AccessError} */
  renew(caller: Caller, rights: Rights, id?: string): boolean {
    const stream = this.find(caller, rights.user, id);
    if (stream === undefined) return false;
    if (stream.sentState.hasView && rights.view === null)
      this.end(stream, unavailable("the client's rights have changed"));
    stream.sentState.renew(rights);
    stream.lapsesAt = this.parts.clock.now() + RIGHTS_MS;
    if (this.isBehind(stream)) this.scheduleRound();
    return true;
  }

  /** Replaces the queries of a client's stream. Call it after a linearizable read. Returns false if it has no stream here. */
  follow(caller: Caller, rights: Rights, list: Calls["follow"][0]): boolean {
    const stream = this.find(caller, rights.user, list.stream);
    stream?.sentState.follow(list, rights);
    if (stream !== undefined && this.isBehind(stream)) this.send(stream);
    return stream !== undefined;
  }

  /** Tells a client at once of the state that includes its action. */
  flush(caller: Caller, user: string): void {
    const stream = this.open.get(keyOf(caller, user));
    if (!stream?.hasBegun) return;
    this.parts.catchUp();
    if (stream.toldIndex === this.parts.shown.value.index) return;
    stream.isOwed = true;
    this.send(stream);
  }

  /** @param error what the client is told; null if it has gone. */
  end(stream: Stream, error: WireError | null): void {
    if (!this.isOpen(stream)) return;
    this.open.delete(keyOf(stream.caller, stream.user));
    this.tally.remove(stream.user);
    stream.noteClosed();
    stream.sentState.close();
    const isStuck = this.blocked.has(stream);
    if (error !== null && !isStuck) stream.sink.write(this.codec.encode({ type: "end", error }), () => undefined);
    this.unblock(stream);
    stream.sink.end(isStuck);
    if (this.open.size === 0) this.activity.unsubscribe();
  }

  endAll(reason: string): void {
    for (const stream of this.open.values()) this.end(stream, unavailable(reason));
  }

  private activate(): void {
    const { clock, shown, views } = this.parts;
    // Streams and views tell states apart by their index, so they must begin anew if the state changes without it.
    const activity = shown
      .pipe(pairwise())
      .subscribe(([before, now]) =>
        now.index === before.index ? this.endAll("the member's state has been replaced") : this.scheduleRound(),
      );
    const tick = (): void => {
      cancelTick = clock.schedule(TICK_MS, tick);
      this.tick();
    };
    let cancelTick = clock.schedule(TICK_MS, tick);
    activity.add(() => {
      cancelTick();
      this.cancelRound?.();
      this.cancelRound = null;
      views.forget();
    });
    activity.add(this.parts.promptEntries.hold());
    this.activity = activity;
  }

  private tick(): void {
    const problem = this.parts.problem();
    if (problem !== null) return this.endAll(problem);
    const now = this.parts.clock.now();
    for (const stream of this.open.values()) {
      if (stream.sentState.isOverdue) this.scheduleRound();
      const silentMs = now - stream.writtenAt;
      if (this.blocked.has(stream)) {
        if (silentMs >= STALL_MS) this.end(stream, null);
      } else if (now >= stream.lapsesAt) this.end(stream, unavailable("the client has not renewed its stream"));
      else if (stream.hasBegun && silentMs > HEARTBEAT_MS - TICK_MS) this.confirm(stream);
    }
    this.parts.views.forget();
  }

  /**
   * Sends a sign of life. If actions have left the view as it was, the client gets their index: it may have fetched a
   * view from between them, and would show that one for ever.
   */
  private confirm(stream: Stream): void {
    if (stream.isQueued || stream.toldIndex === this.parts.shown.value.index) return this.write(stream, this.heartbeat);
    stream.isOwed = true;
    this.send(stream);
  }

  /** A timer even for the first change, so that no view runs while the node applies entries. */
  private scheduleRound(): void {
    const { clock } = this.parts;
    this.cancelRound ??= clock.schedule(Math.max(0, this.roundAt + ROUND_MS - clock.now()), () => {
      this.cancelRound = null;
      this.roundAt = clock.now();
      for (const stream of this.open.values()) if (this.isBehind(stream)) this.send(stream, "add");
    });
  }

  private send(stream: Stream, when: "run" | "add" = "run"): void {
    if (stream.isQueued) return;
    stream.isQueued = true;
    this.parts.scheduler[when](stream.user, () => {
      stream.isQueued = false;
      this.sendNow(stream);
    });
  }

  private sendNow(stream: Stream): void {
    if (!this.isOpen(stream) || this.blocked.has(stream) || this.parts.clock.now() >= stream.lapsesAt) return;
    try {
      const { index, frame, isEmpty } = stream.sentState.update();
      if (isEmpty && !stream.isOwed) return;
      stream.toldIndex = index;
      stream.isOwed = false;
      this.write(stream, frame);
    } catch (error) {
      this.end(stream, this.parts.failureOf(error));
    }
  }

  private write(stream: Stream, frame: Uint8Array): void {
    const sharers = this.unread.get(frame) ?? 0;
    if (sharers === 0) this.unreadBytes += frame.length;
    this.unread.set(frame, sharers + 1);
    this.blocked.set(stream, frame);
    const onProgress = (): void => {
      stream.writtenAt = this.parts.clock.now();
      this.backlog.set(stream, stream.user, frame.length);
    };
    const onWritten = (): void => {
      this.unblock(stream);
      if (stream.isOwed) this.send(stream);
      else if (this.isOpen(stream) && this.isBehind(stream)) this.scheduleRound();
    };
    onProgress();
    stream.sink.write(frame, onWritten, onProgress);
    // A single frame may exceed the limit.
    while (this.unreadBytes > this.parts.limits.maxUnreadBytes && this.unread.size > 1)
      this.end(this.backlog.firstToGo() as Stream, null);
  }

  private unblock(stream: Stream): void {
    const frame = this.blocked.get(stream);
    if (frame === undefined) return;
    this.blocked.delete(stream);
    this.backlog.delete(stream);
    const sharers = (this.unread.get(frame) ?? 1) - 1;
    if (sharers > 0) return void this.unread.set(frame, sharers);
    this.unread.delete(frame);
    this.unreadBytes -= frame.length;
  }

  private isBehind({ hasBegun, sentState }: Stream): boolean {
    return hasBegun && (sentState.index !== this.parts.shown.value.index || sentState.isOverdue);
  }

  private isOpen(stream: Stream): boolean {
    return this.open.get(keyOf(stream.caller, stream.user)) === stream;
  }
}

export function tooManyStreams(exceeded: keyof Capacity, limits: StreamLimits): OverloadedError {
  const limit = exceeded === "all" ? "maxStreams" : "maxStreamsPerUser";
  return new OverloadedError(limit, limits[limit]);
}

/** The id has no space, so the key is unique. */
function keyOf({ id }: Caller, user: string): string {
  return `${id} ${user}`;
}
