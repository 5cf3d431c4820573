import { withoutContext } from "../../base/async-context.js";
import { calendarOf } from "../../base/calendar.js";
import type { Clock } from "../../base/ports.js";
import type { Warn } from "../../base/warning.js";
import type { Problem } from "../../core/problem.js";
import type { EventStream } from "../stream.js";
import { hasEnded } from "./fold.js";
import { watchLasting } from "./lasting.js";
import type { Finding } from "./rule.js";
import { describeProblem, MAX_SUBJECTS, type ProblemCode, problemOf, RULES } from "./rules.js";

/** Bounds the subjects of one code that wait for their `afterMs`, or for a place in the list. */
const MAX_TRACKED = 1_000;
/** A cluster with long election timeouts gets more time than `afterMs`, so that a failover raises nothing. */
const ELECTIONS_OF_GRACE = 3;
const LAST_STEP_MS = 2_000;

interface Tracked {
  problem: Problem;
  /** False until the rule's `afterMs` has passed. */
  isDue: boolean;
  cancelTimer?: () => void;
}

/**
 * Publishes `ProblemsReported` for the problems that the fold can't find by itself, because it has no clock and knows only
 * the events. Its methods may be called at any time: no listener runs, and a repeated call publishes nothing.
 */
export class ProblemReporter {
  /** By code and subject. */
  private readonly tracked = new Map<ProblemCode, Map<string, Tracked>>();
  private readonly unpublished = new Set<ProblemCode>();

  constructor(
    private readonly stream: Pick<EventStream, "fold" | "folds" | "outbox" | "isOpen">,
    private readonly clock: Clock,
    private readonly warn: Warn,
    private readonly electionTimeoutMaxMs: number,
  ) {
    const close = (): void => this.tracked.forEach((ofCode) => ofCode.forEach(({ cancelTimer }) => cancelTimer?.()));
    const noteLasting = watchLasting(this, stream);
    const next = (): void => {
      if (this.unpublished.size > 0) this.publish(); // what was raised before the start
      noteLasting();
    };
    stream.folds.subscribe({ next, error: close, complete: close });
  }

  /** Says that the problem exists now. The rule's `afterMs` counts from the first call, and its `lastsMs` from the last. */
  raise(code: ProblemCode, finding: Finding = {}, sinceTime = this.clock.wallTime()): void {
    const metrics = this.stream.fold.current;
    if (hasEnded(metrics)) return;
    const ofCode = this.tracked.get(code) ?? new Map<string, Tracked>();
    this.tracked.set(code, ofCode);
    const problem = problemOf(code, metrics.nodeId, finding, sinceTime);
    const known = ofCode.get(problem.subject);
    if (known !== undefined) return this.renew(code, known, problem);
    if (ofCode.size >= MAX_TRACKED) return;
    const tracked: Tracked = { problem, isDue: false };
    ofCode.set(problem.subject, tracked);
    const { afterMs } = RULES[code];
    if (afterMs === undefined) this.list(code, tracked);
    else this.listLater(code, tracked, Math.max(afterMs, ELECTIONS_OF_GRACE * this.electionTimeoutMaxMs));
  }

  /** Without a subject, ends all problems of the code. */
  clear(code: ProblemCode, subject?: string): void {
    const ofCode = this.tracked.get(code);
    if (ofCode === undefined) return;
    for (const each of subject === undefined ? [...ofCode.keys()] : [subject]) {
      const tracked = ofCode.get(each);
      ofCode.delete(each);
      tracked?.cancelTimer?.();
      if (tracked?.isDue === true) this.unpublished.add(code);
    }
    this.publish();
  }

  private renew(code: ProblemCode, tracked: Tracked, problem: Problem): void {
    const isChanged = describeProblem(problem) !== describeProblem(tracked.problem);
    tracked.problem = { ...problem, sinceTime: tracked.problem.sinceTime };
    if (!tracked.isDue) return;
    this.scheduleEnd(code, tracked);
    if (isChanged) this.unpublished.add(code);
    this.publish();
  }

  /** After this thread was blocked, timers run before the news that would end the problem. Hence the second timer. */
  private listLater(code: ProblemCode, tracked: Tracked, delayMs: number): void {
    const lastStep = (): void => this.setTimer(tracked, LAST_STEP_MS, () => this.list(code, tracked));
    this.setTimer(tracked, Math.max(0, delayMs - LAST_STEP_MS), lastStep);
  }

  private list(code: ProblemCode, tracked: Tracked): void {
    tracked.isDue = true;
    this.scheduleEnd(code, tracked);
    this.unpublished.add(code);
    this.publish();
    const { warning } = RULES[code];
    if (warning !== undefined) this.warn(warning, describeProblem(tracked.problem));
  }

  private scheduleEnd(code: ProblemCode, tracked: Tracked): void {
    const { lastsMs } = RULES[code];
    if (lastsMs !== undefined) this.setTimer(tracked, lastsMs, () => this.clear(code, tracked.problem.subject));
  }

  private setTimer(tracked: Tracked, delayMs: number, callback: () => void): void {
    tracked.cancelTimer?.();
    tracked.cancelTimer = withoutContext(() => calendarOf(this.clock).schedule(delayMs, callback));
  }

  private publish(): void {
    const { outbox, isOpen } = this.stream;
    if (!isOpen || this.unpublished.size === 0) return;
    for (const code of this.unpublished) {
      const due = [...(this.tracked.get(code)?.values() ?? [])].filter(({ isDue }) => isDue);
      const problems = due.slice(0, MAX_SUBJECTS).map(({ problem }) => problem);
      outbox.report({ type: "ProblemsReported", code, problems });
    }
    this.unpublished.clear();
  }
}
