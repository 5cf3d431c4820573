import { withoutContext } from "../base/async-context.js";
import { type Applied, Interruption } from "../base/call.js";
import {
  AccessError,
  ActionRefusedError,
  KeyReusedError,
  ProposalIndeterminateError,
  ResultLostError,
} from "../base/errors.js";
import type { Clock } from "../base/ports.js";
import { pause } from "../base/waits.js";
import type { CallKind, CallOutcome } from "../core/application-events.js";
import type { Report } from "./outbox.js";

/** With a shorter time, the timers of these reports would cost a caller that awaits each write more than 2 %. */
const GATHER_MS = 250;
/** A stop ends all calls at once. This only bounds the wait for one that hangs in the application's own code. */
const CLOSE_MS = 1_000;

/** Receives the outcome of one call: a promise's two functions, or an object that needs no promise. */
export interface Caller<T = Applied<unknown>> {
  resolve(value: T): void;
  reject(error: unknown): void;
}

/** The calls whose waiting times round up to the same two digits, by that rounded time in µs. */
type Groups = Map<number, { count: number; totalUs: number }>;

/**
 * Counts the application's own calls, and reports them as `CallsEnded`. Only the methods that the application calls use
 * it. So a call counts once, however many attempts it takes, and the calls of rxraft itself don't count.
 */
export class CallCounter {
  /** The counted calls that have not ended yet. */
  pending = 0;
  private ended: Record<CallKind, Partial<Record<CallOutcome, Groups>>> = { write: {}, read: {} };
  private cancelTimer: (() => void) | null = null;
  /** Null until `close`. Aborts when the last pending call has ended. */
  private drained: Interruption | null = null;

  /** @param onDue called some time after a call has ended. It should publish what `take` returns. */
  constructor(
    private readonly clock: Pick<Clock, "now" | "schedule">,
    private readonly onDue: () => void,
  ) {}

  /** @param call must reject, not throw. */
  count<T>(kind: CallKind, call: () => Promise<T>): Promise<T> {
    if (this.drained !== null) return call();
    const startedAt = this.begin();
    return call().then(
      (value) => {
        this.end(kind, "done", startedAt);
        return value;
      },
      (error: unknown) => {
        this.end(kind, outcomeOf(error), startedAt);
        throw error;
      },
    );
  }

  /** Like `count`, for `propose` and `dispatch`, which a second promise would slow down. Settle the caller only once. */
  writer<T>(resolve: Caller<T>["resolve"], reject: Caller<T>["reject"]): Caller<T> {
    return this.drained === null ? new CountedWriter(this, this.begin(), resolve, reject) : { resolve, reject };
  }

  /** Only this file calls it. It runs no listener, so it is safe in the middle of a turn. */
  end(kind: CallKind, outcome: CallOutcome, startedAt: number): void {
    const us = Math.round(1000 * (this.clock.now() - startedAt));
    const groups = (this.ended[kind][outcome] ??= new Map());
    const bound = roundedUp(us);
    let group = groups.get(bound);
    if (group === undefined) groups.set(bound, (group = { count: 0, totalUs: 0 }));
    group.count += 1;
    group.totalUs += us;
    this.pending -= 1;
    if (this.drained === null) this.cancelTimer ??= this.scheduleReport();
    else if (this.pending === 0) this.drained.abort(null);
  }

  /** Returns the events for the calls that have ended since the last `take`. */
  take(): Report<"CallsEnded">[] {
    const ended = this.ended;
    this.ended = { write: {}, read: {} };
    return (["write", "read"] as const).flatMap((kind) =>
      Object.entries(ended[kind]).map(([outcome, groups]) => eventOf(kind, outcome as CallOutcome, groups)),
    );
  }

  /** Calls that begin from now on don't count, and `onDue` is no longer called. */
  close(): void {
    this.cancelTimer?.();
    this.drained ??= new Interruption();
    if (this.pending === 0) this.drained.abort(null);
  }

  /** Call it after `close`. */
  whenDrained(): Promise<void> {
    return pause(CLOSE_MS, this.clock, this.drained ?? undefined);
  }

  private begin(): number {
    this.pending += 1;
    return this.clock.now();
  }

  private scheduleReport(): () => void {
    const report = (): void => {
      this.cancelTimer = null;
      this.onDue();
    };
    return withoutContext(() => this.clock.schedule(GATHER_MS, report));
  }
}

class CountedWriter<T> implements Caller<T> {
  constructor(
    private readonly counter: CallCounter,
    private readonly startedAt: number,
    private readonly resolvePromise: Caller<T>["resolve"],
    private readonly rejectPromise: Caller<T>["reject"],
  ) {}

  resolve(value: T): void {
    this.counter.end("write", "done", this.startedAt);
    this.resolvePromise(value);
  }

  reject(error: unknown): void {
    this.counter.end("write", outcomeOf(error), this.startedAt);
    this.rejectPromise(error);
  }
}

function outcomeOf(error: unknown): CallOutcome {
  if (error instanceof ResultLostError) return "done";
  if (error instanceof ProposalIndeterminateError) return "unknown";
  const refusals = [ActionRefusedError, AccessError, KeyReusedError];
  return refusals.some((refusal) => error instanceof refusal) ? "refused" : "failed";
}

/** Rounds up to two significant digits. */
function roundedUp(us: number): number {
  let step = 1;
  while (us > 100 * step) step *= 10;
  return us + ((step - (us % step)) % step);
}

function eventOf(kind: CallKind, outcome: CallOutcome, groups: Groups): Report<"CallsEnded"> {
  const sorted = [...groups].sort(([a], [b]) => a - b).map(([, group]) => group);
  const sumOf = (field: "count" | "totalUs"): number => sorted.reduce((sum, group) => sum + group[field], 0);
  // With `ms` first, V8 would keep deoptimizing all code that reads a constant such as `{ ms: 1, calls: 256 }`.
  const times = sorted.map(({ count, totalUs }) => ({ count, ms: totalUs / count / 1000 }));
  return { type: "CallsEnded", kind, outcome, count: sumOf("count"), totalMs: sumOf("totalUs") / 1000, times };
}
