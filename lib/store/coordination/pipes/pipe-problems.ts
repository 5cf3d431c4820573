import { calendarOf } from "../../../base/calendar.js";
import type { PipeStatus } from "../../../core/application-events.js";
import { findingOf, isBehind, isNearlyFull, PIPE_DELAY_MS, PIPE_MS } from "../../../events/problems/pipe-rules.js";
import { describeProblem, problemOf } from "../../../events/problems/rules.js";
import { NO_QUERY } from "../../../node/engine/calls/reads.js";
import { STAND_IN } from "../wait-after-recovery.js";
import { lockOfPipe } from "./commands.js";
import type { Cursor } from "./journal.js";
import type { PipeService } from "./pipe-service.js";
import { isBefore, type Position } from "./rows.js";

/** A pipe has a backlog, and its cursor stands still. */
interface Stall {
  readonly at: Position;
  heldMs: number;
  unheldMs: number;
  code: "pipeStuck" | "pipeAbandoned" | null;
}

interface Watched {
  readonly startIndex: number;
  missed: number;
  isBehind: boolean;
  isDelayed: boolean;
  /** Null unless `pipeOverflow` is raised. */
  sinceLossMs: number | null;
  stall: Stall | null;
}

/**
 * Raises the problems that no single measurement shows. Every member judges by the replicated cursor, so a problem
 * neither ends nor stays behind when the lock moves.
 */
export class PipeProblems {
  private readonly watched = new Map<string, Watched>();
  private reviewed = { at: 0, committed: 0 };
  /** The wall time at which this member was last proven to be up to date. */
  private upToDateTime = -Infinity;

  constructor(private readonly service: PipeService) {}

  /** True if a problem needs further reviews to end, even without a backlog. */
  get hasRecentLoss(): boolean {
    return [...this.watched.values()].some(({ sinceLossMs }) => sinceLossMs !== null);
  }

  /** The gaps that a consumer has got before this member has first seen its pipe are no news. */
  meet(): void {
    for (const { name, startIndex, missed } of this.service.journal.cursors)
      if (!this.watched.has(name))
        this.watched.set(name, {
          startIndex,
          missed,
          isBehind: false,
          isDelayed: false,
          sinceLossMs: null,
          stall: null,
        });
  }

  review(pipes: readonly PipeStatus[]): void {
    const { journal, internals } = this.service;
    const { isRemoved } = internals.stream.fold.current;
    for (const [name, { startIndex }] of this.watched)
      if (isRemoved || journal.cursorOf(name)?.startIndex !== startIndex) this.forget(name);
    if (isRemoved) return;
    this.meet();
    const elapsedMs = this.takeElapsedMs();
    for (const pipe of pipes) {
      const watched = this.watched.get(pipe.name);
      if (watched === undefined) continue;
      this.reviewBacklog(pipe, watched, elapsedMs);
      this.reviewProgress(pipe, watched, elapsedMs);
      this.reviewAge(pipe, watched);
    }
  }

  private forget(name: string): void {
    this.watched.delete(name);
    for (const code of ["pipeStuck", "pipeFull", "pipeAbandoned", "pipeOverflow", "pipeDelayed"] as const)
      this.service.internals.problems.clear(code, name);
  }

  /** On a member that is cut off or lags, every cursor stands still. So that time doesn't count. */
  private takeElapsedMs(): number {
    const { leaderId, applied, committed } = this.service.internals.stream.fold.current;
    const before = this.reviewed;
    this.reviewed = { at: calendarOf(this.service.coordination.clock).now(), committed: committed.index };
    return leaderId !== null && applied.index >= before.committed ? this.reviewed.at - before.at : 0;
  }

  private reviewBacklog(pipe: PipeStatus, watched: Watched, elapsedMs: number): void {
    const { internals, admission } = this.service;
    if (admission.refusing.has(pipe.name) && isNearlyFull(pipe)) internals.problems.raise("pipeFull", findingOf(pipe));
    const wasBehind = watched.isBehind;
    watched.isBehind = isBehind(pipe, wasBehind);
    if (pipe.missed > watched.missed) {
      watched.sinceLossMs = 0;
      internals.problems.raise("pipeOverflow", findingOf(pipe));
    } else if (watched.isBehind && !wasBehind) {
      const problem = problemOf("pipeBehind", internals.stream.fold.current.nodeId, findingOf(pipe));
      internals.warn("RXRAFT_PIPE_BACKLOG", describeProblem(problem));
    } else if (watched.sinceLossMs !== null) watched.sinceLossMs += elapsedMs;
    watched.missed = pipe.missed;
    if (watched.isBehind || (watched.sinceLossMs ?? 0) < PIPE_MS.afterLoss) return;
    watched.sinceLossMs = null;
    internals.problems.clear("pipeOverflow", pipe.name);
  }

  private reviewProgress(pipe: PipeStatus, watched: Watched, elapsedMs: number): void {
    const { internals, journal, coordination } = this.service;
    const cursor = journal.cursorOf(pipe.name) as Cursor;
    const { stall } = watched;
    const before = stall?.code ?? null;
    if (pipe.backlog === 0) watched.stall = null;
    else if (stall === null || isBefore(stall.at, cursor))
      watched.stall = { at: cursor, heldMs: 0, unheldMs: 0, code: null };
    else this.prolong(stall, pipe, elapsedMs);
    const code = watched.stall?.code ?? null;
    if (code === before) return;
    if (code !== null) internals.problems.raise(code, findingOf(pipe), coordination.clock.wallTime() - pipe.ageMs);
    if (before !== null) internals.problems.clear(before, pipe.name);
  }

  /** A member that catches up sees old backlogs, which are long delivered. So a linearizable read must confirm the age. */
  private reviewAge(pipe: PipeStatus, watched: Watched): void {
    const { internals, coordination } = this.service;
    const time = coordination.clock.wallTime();
    const oldestTime = time - pipe.ageMs;
    if (pipe.ageMs < (watched.isDelayed ? PIPE_DELAY_MS.ends : PIPE_DELAY_MS.begins)) watched.isDelayed = false;
    else if (this.upToDateTime - oldestTime >= PIPE_DELAY_MS.begins) watched.isDelayed = true;
    else if (!watched.isDelayed)
      coordination.node.read(NO_QUERY).then(
        () => (this.upToDateTime = time),
        () => undefined, // the next review reads again, and other problems say why reads fail
      );
    if (watched.isDelayed) internals.problems.raise("pipeDelayed", findingOf(pipe), oldestTime);
    else internals.problems.clear("pipeDelayed", pipe.name);
  }

  private prolong(stall: Stall, { name, error }: PipeStatus, elapsedMs: number): void {
    const { coordination, names } = this.service;
    const holder = coordination.tables.locks.holderOf(lockOfPipe(name));
    if (holder === undefined && !names.has(name)) {
      stall.unheldMs += elapsedMs;
      if (stall.unheldMs >= PIPE_MS.abandoned) [stall.code, stall.heldMs] = ["pipeAbandoned", 0];
      return;
    }
    stall.unheldMs = 0;
    if (holder?.id !== STAND_IN.id) stall.heldMs += elapsedMs;
    if (stall.heldMs >= (error === undefined ? PIPE_MS.hanging : PIPE_MS.failing)) stall.code = "pipeStuck";
    else if (stall.code === "pipeAbandoned") stall.code = null;
  }
}
