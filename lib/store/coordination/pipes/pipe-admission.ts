import { createContextStorage } from "../../../base/async-context.js";
import { OverloadedError, ProposalIndeterminateError } from "../../../base/errors.js";
import type { Limits } from "../../../base/limits.js";
import { diagnoseMetrics } from "../../../events/diagnosis.js";
import { NO_QUERY } from "../../../node/engine/calls/reads.js";
import { type LockProof, TTL_MS } from "../claim.js";
import type { Timer, Timers } from "../timer-table.js";
import { WaitingLine } from "../waiting-line.js";
import { lockOfPipe } from "./commands.js";
import type { PipeService } from "./pipe-service.js";
import { REFUSAL_BYTES, rowBytesOf } from "./rows.js";

interface CallMeta {
  readonly user?: string;
  readonly key?: { readonly name: string };
  readonly lock?: LockProof;
}

/** A pipe is full at this share of the bound. */
const FULL_SHARE = 3 / 4;
/** All members together have at most this share of the bound under way in calls, and as much in timers. */
const WINDOW_SHARE = 1 / 16;

/**
 * Keeps this member from overflowing a pipe. The journal can't refuse an entry, so each member judges its own before it
 * proposes them. It sees only the backlog that it has applied, and the room of a full pipe takes what is under way.
 */
export class PipeAdmission {
  /** The `maxBacklogBytes` of each pipe that this process runs with `onOverflow: 'refuse'`. */
  readonly refusing = new Map<string, number>();
  /** When the store has opened, or has last stopped a pipe. */
  private idleSince = Infinity;
  private bytesUnderWay = 0;
  private readonly line: WaitingLine<void>;
  /** True until the call that has left the line is sent. No other may overtake it. */
  private isWaking = false;
  /** Has the name of the pipe whose consumer is calling. */
  private readonly consumer = createContextStorage<string>();

  constructor(private readonly pipes: PipeService) {
    const { clock, node } = pipes.coordination;
    this.line = new WaitingLine(clock, () => diagnoseMetrics(node.metrics.value));
  }

  /** Also true after the last pipe has stopped, until the calls that wait have been sent. */
  get isNeeded(): boolean {
    return this.refusing.size > 0 || this.isWaking || this.line.length > 0;
  }

  /** The bytes of transitions that this member may have under way. */
  get windowBytes(): number {
    return (WINDOW_SHARE * this.maxBytes) / this.members;
  }

  get judgesTimers(): boolean {
    return this.pipes.journal.cursors.some(({ name }) => this.holdsTimers(name));
  }

  /** Call it when the store has opened, and when it stops a pipe. For a while, no pipe then counts as retired. */
  noteIdle(): void {
    this.idleSince = this.pipes.coordination.clock.now();
  }

  asConsumer<T>(name: string, work: () => T): T {
    return this.consumer === undefined ? work() : this.consumer.run(name, work);
  }

  /**
   * Sends a call once the window has a place for it, in order.
   * @throws {OverloadedError | TimeoutError} or the signal's reason, if it has not sent the call.
   */
  async send<T>(actionBytes: number, meta: CallMeta, limits: Limits, send: () => Promise<T>): Promise<T> {
    if (this.isWaking || this.line.length > 0 || !this.hasPlace) {
      await this.line.wait(limits);
      this.isWaking = false;
    }
    // Only its trial knows the size of a transaction.
    const bytes = rowBytesOf(this.pipes.machine.isDatabase === true ? 0 : actionBytes, meta.user);
    const refusal = this.refusalOfCall(bytes, meta);
    if (refusal === null) return this.whileUnderWay(bytes + REFUSAL_BYTES, send);
    this.wakeNext();
    if (await this.isRepeat(meta, limits)) return send();
    throw refusal;
  }

  /** A refusal also raises the problem `pipeFull`. */
  refusalOfCall(bytes: number, { lock }: CallMeta): OverloadedError | null {
    const full = [...this.refusing.keys()].find((name) => !this.hasRoom(name, bytes));
    if (full === undefined) return null;
    if (this.members * bytes > FULL_SHARE * this.maxBytes)
      return this.errorOf(full, `a transition of ${bytes} bytes never fits; raise maxBacklogBytes`);
    if (this.mayUseLastRoom(bytes, lock)) return null;
    this.pipes.internals.problems.raise("pipeFull", { pipe: full });
    return this.errorOf(full, "repair its receiver, or raise maxBacklogBytes");
  }

  /** A timer that is too large even for an empty pipe can't be refused, and must not wait for ever. */
  refusalOfTimer(bytes: number, { wasWill }: Timer): OverloadedError | null {
    const isFull = (name: string): boolean => this.backlogOf(name) > 0 && !this.hasRoom(name, bytes);
    const full = this.pipes.journal.cursors.find(({ name }) => isFull(name) && this.holdsTimers(name));
    return full === undefined || wasWill === true ? null : this.errorOf(full.name, "the timers wait");
  }

  /** Lowers the `limit` of an entry that fires the timers of a reducer, to 0 if the first one must wait. */
  limitOfFiring(timers: Timers, limit: number, now: number): number {
    if (!this.judgesTimers) return limit;
    const { windowBytes } = this;
    let bytesBefore = 0;
    for (const [count, timer] of (timers.first?.(limit, now) ?? []).entries()) {
      const bytes = rowBytesOf(timer.payload?.length ?? 0, timer.name);
      if (bytesBefore >= windowBytes || this.refusalOfTimer(bytes, timer) !== null) return count;
      bytesBefore += bytes + REFUSAL_BYTES;
    }
    return limit;
  }

  /**
   * Any member may fire all timers at once, also one that is starting or stopping. So a member that doesn't run a pipe
   * leaves the timers to those that do, unless the pipe is retired.
   */
  private holdsTimers(name: string): boolean {
    const { names, coordination } = this.pipes;
    if (names.has(name)) return this.refusing.has(name);
    const isHeld = coordination.tables.locks.holderOf(lockOfPipe(name)) !== undefined;
    return isHeld || coordination.clock.now() < this.idleSince + TTL_MS.default;
  }

  /**
   * A consumer may need its calls in order to go on, so they pass while its own pipe is full. But they must not overflow
   * a pipe that is further behind. The consumer of the last pipe never waits, so there is no deadlock.
   */
  private mayUseLastRoom(bytes: number, lock: LockProof | undefined): boolean {
    const isOwn = (name: string): boolean => name === this.consumer?.getStore() || lockOfPipe(name) === lock?.name;
    const own = this.pipes.journal.cursors.find(({ name }) => isOwn(name));
    if (own === undefined || this.hasRoom(own.name, bytes)) return false;
    const isAtRisk = (name: string): boolean =>
      this.backlogOf(name) > this.backlogOf(own.name) && !this.hasRoom(name, bytes, 1 - 2 * WINDOW_SHARE);
    return ![...this.refusing.keys()].some(isAtRisk);
  }

  /** Every member may be sending as large a transition at this moment. */
  private hasRoom(name: string, bytes: number, share = FULL_SHARE): boolean {
    return this.backlogOf(name) + this.members * bytes <= share * this.maxBytes;
  }

  private backlogOf(name: string): number {
    const { journal } = this.pipes;
    return journal.end.bytes - Math.max(journal.start.bytes, (journal.cursorOf(name) ?? journal.end).bytes);
  }

  private errorOf(name: string, advice: string): OverloadedError {
    const resource = `bytes in the backlog of the pipe ${JSON.stringify(name)}`;
    return new OverloadedError(resource, FULL_SHARE * this.maxBytes, advice, "cluster");
  }

  private async whileUnderWay<T>(bytes: number, send: () => Promise<T>): Promise<T> {
    const free = (): void => {
      this.bytesUnderWay -= bytes;
      this.wakeNext();
    };
    this.bytesUnderWay += bytes;
    let isInDoubt = false;
    try {
      const sent = send();
      this.wakeNext();
      return await sent;
    } catch (error) {
      isInDoubt = error instanceof ProposalIndeterminateError;
      throw error;
    } finally {
      // Otherwise a member that lags would send a further window after each time limit.
      if (isInDoubt) this.pipes.coordination.node.read(NO_QUERY, { timeoutMs: Infinity }).then(free, free);
      else free();
    }
  }

  private wakeNext(): void {
    if (this.isWaking || this.line.length === 0 || !this.hasPlace) return;
    this.isWaking = true;
    this.line.admit();
  }

  /** A repeat adds no transition. The first call may have gone through another member, so this one catches up. */
  private async isRepeat({ user = "", key }: CallMeta, { deadline, signal }: Limits): Promise<boolean> {
    if (key === undefined) return false;
    const { node, clock, results } = this.pipes.coordination;
    await node.read(NO_QUERY, { timeoutMs: Math.max(1, deadline - clock.now()), ...(signal && { signal }) });
    return results?.hasKey(user, key.name) === true;
  }

  private get hasPlace(): boolean {
    return this.bytesUnderWay === 0 || this.bytesUnderWay < this.windowBytes;
  }

  private get maxBytes(): number {
    return this.pipes.journal.maxBytes || Math.max(...this.refusing.values());
  }

  private get members(): number {
    const { voters, votersOutgoing, learners } = this.pipes.internals.stream.fold.current.membership.effective;
    return Math.max(1, voters.length, votersOutgoing.length) + learners.length;
  }
}
