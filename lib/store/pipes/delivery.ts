import { firstValueFrom, takeUntil } from "rxjs";
import { calendarOf } from "../../base/calendar.js";
import { Interruption } from "../../base/call.js";
import { DivergedError, LockLostError, StorageFullError } from "../../base/errors.js";
import { systemClock } from "../../base/ports.js";
import { pause, unlessAborted } from "../../base/waits.js";
import { aborted } from "../../events/operators.js";
import { PIPE_MS } from "../../events/problems/pipe-rules.js";
import { isOutvoted } from "../../events/verdict.js";
import type { HeldLock, Lock } from "../coordination/lock.js";
import type { Locker } from "../coordination/locker.js";
import type { Progress } from "../coordination/pipes/commands.js";
import type { Cursor } from "../coordination/pipes/journal.js";
import { ENTRY_MS, type PipeService } from "../coordination/pipes/pipe-service.js";
import { type Break, pageAfter, progressAfter } from "../coordination/pipes/reader.js";
import { isBefore, type Row } from "../coordination/pipes/rows.js";
import { retryUntil } from "../coordination/retrying.js";
import { errorTextOf, isAbort } from "../jobs/run-report.js";
import type { HoldingContext } from "../jobs/while-holding.js";
import { BatchSizer } from "./batch-sizer.js";
import { whenConsumed } from "./consumption.js";
import { CursorSaver } from "./cursor-saver.js";
import { type Decoding, type PipedTransition, pipedTransitionOf } from "./piped-transition.js";
import type { PipeSettings } from "./start.js";

/** The second argument of a pipe's consumer. */
export interface PipeContext extends HoldingContext {
  /**
   * 1 at first, and one more whenever this process repeats the batch or its first part. Each process counts for itself.
   */
  readonly attempt: number;
}

interface DeliveryParts extends PipeSettings, Decoding {
  readonly pipes: PipeService;
  readonly locker: Pick<Locker, "requestTimeoutMs" | "environment">;
  readonly started: Promise<unknown>;
  readonly maxBatch: number;
  readonly includeRefusals: boolean;
  readonly consume: (batch: readonly PipedTransition<unknown, unknown, true>[], context: PipeContext) => unknown;
}

type OwnLock = Lock & Pick<HeldLock, "proof">;

/** What the runs under one lock share. */
interface Tenure {
  readonly lock: OwnLock;
  readonly saver: CursorSaver;
  /** Aborts when an operator gives up the running call, which may ignore its signal and never end. */
  readonly abandoned: Interruption;
  /** Ahead of the logged cursor. Null until the pipe has been opened under this lock. */
  progress: Progress | null;
  /** The runs that have failed in a row. */
  failures: number;
}

/** After so many errors in a row, the lock passes on: perhaps only this process can't reach the receiver. */
const FAILURES_OF_A_HOLDER = 3;
/** A consumer that never waits gives way to the event loop after this time. */
const SLICE_MS = 10;
/** A stop gives a running batch this long before it aborts the signal. */
const DRAIN_MS = 1_000;

/** The job of a pipe. A run delivers until a batch fails, and the next run begins with that batch. */
export class Delivery {
  /** This process's failed runs since the pipe last moved, under any holder. */
  failures = 0;
  private tenure: Tenure | null = null;
  private yieldsAt = 0;
  /** When the latest call began. Only kept if batches can have several values. */
  private calledAt = 0;
  private readonly sizer: BatchSizer;
  /** The signal of the consumer, while that is at work. */
  private consuming: AbortSignal | null = null;
  /** Null until a stop begins. Aborts when the stop no longer waits for the consumer. */
  private drained: Interruption | null = null;

  constructor(private readonly parts: DeliveryParts) {
    this.sizer = new BatchSizer(parts.maxBatch);
  }

  async run(context: HoldingContext): Promise<void> {
    const previous = this.tenure?.progress ?? null;
    const tenure = this.tenureOf(context.lock as OwnLock);
    await unlessAborted(this.parts.started, context.signal);
    const endDemand = this.parts.pipes.internals.promptEntries.hold();
    const work = this.deliverAll(tenure, context, previous);
    try {
      await unlessAborted(work, tenure.abandoned);
    } catch (error) {
      if (!tenure.abandoned.aborted) throw error;
      work.catch((late: unknown) => isAbort(late, context.signal) || this.parts.report(late));
    } finally {
      endDemand();
      await tenure.saver.flush();
    }
  }

  /** Lets a running batch finish, and begins no other. Null if there is none to wait for. */
  drain(): Promise<void> | null {
    const { consuming } = this;
    const drained = (this.drained ??= new Interruption());
    if (consuming === null || consuming.aborted) return null;
    const clocks = [this.parts.pipes.coordination.clock, systemClock]; // the clock of a test may stand still
    return Promise.race(clocks.map((clock) => pause(DRAIN_MS, clock, drained, consuming))).then(() => this.endDrain());
  }

  /**
   * An operator has skipped a value, or is about to and needs the batch split. If that outdates the current batch, the
   * lock passes on, which aborts the signal and also ends a pause between two attempts. Otherwise the holder
   * says if the next value is at fault.
   */
  async intervene(isSkip: boolean): Promise<void> {
    const { tenure, sizer } = this;
    const { pipes, name } = this.parts;
    const { journal } = pipes;
    const saved = journal.cursorOf(name);
    if (saved === undefined) return;
    sizer.split(saved, isSkip ? 0 : journal.end.count - saved.count);
    await tenure?.saver.flush();
    if (!tenure?.progress) return;
    const mustSplit = !isSkip && (sizer.unfinished?.size ?? 0) > 1;
    if (mustSplit || isBefore(tenure.progress, saved)) {
      void tenure.lock.release();
      tenure.abandoned.abort(new Error("an operator has given up the batch"));
    } else if (!isSkip && tenure.lock.held && this.isStuckAfter(tenure.progress)) {
      const { startIndex, index, nth, count, missed } = tenure.progress;
      await pipes.save({ name, lock: tenure.lock.proof(), isStuck: true, startIndex, index, nth, count, missed });
    }
  }

  /** Call it after each failed run. Returns the number of failures in a row. */
  noteFailure(): number {
    const tenure = this.tenure as Tenure;
    if ((tenure.failures += 1) === FAILURES_OF_A_HOLDER) void tenure.lock.release();
    return (this.failures += 1);
  }

  private async deliverAll(tenure: Tenure, context: HoldingContext, previous: Progress | null): Promise<void> {
    const { pipes, name, maxBatch } = this.parts;
    const { journal } = pipes;
    const { signal } = context;
    while (tenure.lock.held && !signal.aborted) {
      const saved = journal.cursorOf(name);
      if (tenure.progress === null || tenure.progress.startIndex !== saved?.startIndex) {
        await this.open(tenure, signal, previous);
        continue;
      }
      // With a very slow clock, this process may not know that yet. It would take the delivered rows for a gap.
      if (isBefore(tenure.progress, saved)) throw new LockLostError(tenure.lock.name, "another holder has gone on");
      this.requireTrusted();
      const page = pageAfter(tenure.progress, journal, maxBatch, pipes.identity);
      if (page.length > 0 && this.drained === null) await this.deliver(page, tenure, context);
      else await this.whenChanged(signal);
    }
  }

  /** False as long as the next value may be a good one, which has only waited for another of its batch. */
  private isStuckAfter(progress: Progress): boolean {
    const { pipes, name, maxBatch } = this.parts;
    const failure = pipes.failures.get(name);
    if (maxBatch === 1 || (failure?.size === 1 && !isBefore(failure.after, progress))) return true;
    const runningMs = calendarOf(pipes.coordination.clock).now() - this.calledAt;
    return this.consuming?.aborted === false && runningMs >= PIPE_MS.hanging;
  }

  private endDrain(): void {
    this.drained?.abort(new Error("the stop waits no longer"));
  }

  private tenureOf(lock: OwnLock): Tenure {
    if (this.tenure?.lock === lock) return this.tenure;
    const { pipes, name, report } = this.parts;
    const save = (progress: Progress): Promise<void> => pipes.save({ name, lock: lock.proof(), ...progress });
    const saver = new CursorSaver(save, pipes.coordination.clock, lock, report);
    return (this.tenure = { lock, saver, abandoned: new Interruption(), progress: null, failures: 0 });
  }

  /**
   * After this entry, the member knows every cursor that an earlier holder has saved. It also starts the pipe anew after
   * a reset, and tells the journal of a restore.
   */
  private async open(tenure: Tenure, signal: AbortSignal, previous: Progress | null): Promise<void> {
    const cursor = await this.logBound(tenure.lock, signal);
    // While a snapshot is being restored, the pipe only seems to be gone.
    if (cursor === undefined || cursor.startIndex === tenure.progress?.startIndex) return;
    if (previous !== null && isBefore(previous, cursor)) this.failures = 0;
    tenure.progress = cursor;
  }

  /** If the disks have no room for a larger bound, the pipe goes on with the one that it has. */
  private async logBound(lock: OwnLock, signal: AbortSignal): Promise<Cursor | undefined> {
    const { pipes, locker, name, maxBytes, report } = this.parts;
    const known = pipes.journal.cursorOf(name)?.maxBytes ?? maxBytes;
    const open = (bound: number): Promise<Cursor | undefined> => {
      const limits = pipes.coordination.limitsOf("propose", { timeoutMs: locker.requestTimeoutMs, signal });
      const step = { name, maxBytes: bound, lock: lock.proof() };
      return retryUntil((attempt) => pipes.open(step, attempt), limits, locker.environment, { attemptMs: ENTRY_MS });
    };
    try {
      return await open(maxBytes);
    } catch (error) {
      if (!(error instanceof StorageFullError) || known >= maxBytes) throw error;
      report(error);
      return open(known);
    }
  }

  private async deliver(page: readonly (Row | Break)[], tenure: Tenure, context: HoldingContext): Promise<void> {
    const { parts } = this;
    const { consume, maxBatch, name, includeRefusals } = parts;
    const { journal, admission } = parts.pipes;
    const { clock } = parts.pipes.coordination;
    const { signal } = context;
    let at = 0;
    do {
      const { after, size, attempt } = this.sizer.begin(tenure.progress as Progress, page.length - at);
      const items = page.slice(at, (at += size));
      this.consuming = signal;
      if (maxBatch > 1) this.calledAt = calendarOf(clock).now();
      try {
        const wanted = includeRefusals ? items : items.filter((item) => (item as Partial<Row>).refusal === undefined);
        const batch = wanted.map((item) => pipedTransitionOf(item, parts));
        if (batch.length > 0)
          await admission.asConsumer(name, () => whenConsumed(consume(batch, { attempt, ...context }), signal));
      } catch (error) {
        if (!signal.aborted && this.drained === null)
          parts.pipes.noteFailure(name, { after, size, error: errorTextOf(error) });
        throw error;
      } finally {
        this.endCall(signal);
      }
      // A consumer may have returned early because of the signal.
      if (signal.aborted) return;
      this.sizer.succeed();
      tenure.progress = items.reduce(progressAfter, after);
      tenure.saver.note(tenure.progress);
      tenure.failures = this.failures = 0;
    } while (at + maxBatch <= page.length && this.drained === null && clock.now() < this.yieldsAt);
    // Otherwise a small journal would drop what is delivered but not saved, and the members would count that as missed.
    if (journal.end.bytes - (journal.cursorOf(name)?.bytes ?? 0) > journal.maxBytes / 4) tenure.saver.hurry();
    if (clock.now() < this.yieldsAt) return;
    await new Promise<void>((resolve) => clock.yield(resolve));
    this.yieldsAt = clock.now() + SLICE_MS;
  }

  /** An abandoned call may end during a later one. */
  private endCall(signal: AbortSignal): void {
    if (this.consuming !== signal) return;
    this.consuming = null;
    this.endDrain();
  }

  private async whenChanged(signal: AbortSignal): Promise<void> {
    const { journal, coordination } = this.parts.pipes;
    await firstValueFrom(journal.changes.pipe(takeUntil(aborted(signal))));
    this.yieldsAt = coordination.clock.now() + SLICE_MS;
  }

  /** A member with a wrong state would deliver wrong outcomes. */
  private requireTrusted(): void {
    const metrics = this.parts.pipes.internals.stream.fold.current;
    if (!isOutvoted(metrics)) return;
    throw new DivergedError(
      `a majority has another state than ${metrics.nodeId}, so it runs no pipe; replace this member`,
    );
  }
}
