import { firstValueFrom, takeUntil } from "rxjs";
import { DivergedError, LockLostError, StorageFullError } from "../../base/errors.js";
import { unlessAborted } from "../../base/waits.js";
import { aborted } from "../../events/operators.js";
import { isOutvoted } from "../../events/verdict.js";
import type { HeldLock, Lock } from "../coordination/lock.js";
import type { Locker } from "../coordination/locker.js";
import type { Progress } from "../coordination/pipes/commands.js";
import type { Cursor } from "../coordination/pipes/journal.js";
import { ENTRY_MS, type PipeService } from "../coordination/pipes/pipe-service.js";
import { isBefore, type Row } from "../coordination/pipes/rows.js";
import { retryUntil } from "../coordination/retrying.js";
import type { HoldingContext } from "../jobs/while-holding.js";
import { whenConsumed } from "./consumption.js";
import { CursorSaver } from "./cursor-saver.js";
import { type Break, type Decoding, type PipedTransition, pipedTransitionOf } from "./piped-transition.js";
import { pageAfter, progressAfter } from "./reader.js";
import type { PipeSettings } from "./start.js";

interface DeliveryParts extends PipeSettings, Decoding {
  readonly pipes: PipeService;
  readonly locker: Pick<Locker, "requestTimeoutMs" | "surroundings">;
  readonly started: Promise<unknown>;
  readonly maxBatch: number;
  readonly consume: (batch: readonly PipedTransition[], context: HoldingContext) => unknown;
}

type OwnLock = Lock & Pick<HeldLock, "proof">;

/** What the runs under one lock share. */
interface Tenure {
  readonly lock: OwnLock;
  readonly saver: CursorSaver;
  /** Ahead of the logged cursor. Null until the pipe has been opened under this lock. */
  progress: Progress | null;
  /** The runs that have failed in a row. */
  failures: number;
}

/** After so many errors in a row, the lock passes on: perhaps only this process can't reach the receiver. */
const FAILURES_OF_A_HOLDER = 3;
/** A consumer that never waits gives way to the event loop after this time. */
const SLICE_MS = 10;

/** The job of a pipe. A run delivers until a batch fails, and the next run begins with that batch. */
export class Delivery {
  /** This process's failed runs since the pipe last moved, under any holder. */
  failures = 0;
  private tenure: Tenure | null = null;
  private yieldsAt = 0;

  constructor(private readonly parts: DeliveryParts) {}

  async run(context: HoldingContext): Promise<void> {
    const { pipes, name, maxBatch, started } = this.parts;
    const { journal } = pipes;
    const { signal } = context;
    const previous = this.tenure?.progress ?? null;
    const tenure = this.tenureOf(context.lock as OwnLock);
    await unlessAborted(started, signal);
    try {
      while (tenure.lock.held && !signal.aborted) {
        const saved = journal.cursorOf(name);
        if (tenure.progress === null || tenure.progress.startIndex !== saved?.startIndex) {
          await this.open(tenure, signal, previous);
          continue;
        }
        // With a very slow clock, this process may not know that yet. It would take the delivered rows for a gap.
        if (isBefore(tenure.progress, saved)) throw new LockLostError(tenure.lock.name, "another holder has gone on");
        this.requireTrusted();
        const page = pageAfter(tenure.progress, journal, maxBatch);
        if (page.length > 0) await this.deliver(page, tenure, context);
        else await this.whenChanged(signal);
      }
    } finally {
      await tenure.saver.flush();
    }
  }

  /** Call it after each failed run. Returns the number of failures in a row. */
  noteFailure(): number {
    const tenure = this.tenure as Tenure;
    if ((tenure.failures += 1) === FAILURES_OF_A_HOLDER) void tenure.lock.release();
    return (this.failures += 1);
  }

  private tenureOf(lock: OwnLock): Tenure {
    if (this.tenure?.lock === lock) return this.tenure;
    const { pipes, name, report } = this.parts;
    const save = (progress: Progress): Promise<void> => pipes.save({ name, lock: lock.proof(), ...progress });
    const saver = new CursorSaver(save, pipes.coordination.clock, lock, report);
    return (this.tenure = { lock, saver, progress: null, failures: 0 });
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
      return retryUntil((attempt) => pipes.open(step, attempt), limits, locker.surroundings, { attemptMs: ENTRY_MS });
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
    const { consume, maxBatch, name } = parts;
    const { journal } = parts.pipes;
    const { clock } = parts.pipes.coordination;
    let at = 0;
    do {
      const items = page.slice(at, (at += maxBatch));
      const batch = items.map((item) => pipedTransitionOf(item, parts));
      await whenConsumed(consume(batch, context), context.signal);
      // A consumer may have returned early because of the signal.
      if (context.signal.aborted) return;
      tenure.progress = items.reduce(progressAfter, tenure.progress as Progress);
      tenure.saver.note(tenure.progress);
      tenure.failures = this.failures = 0;
    } while (at + maxBatch <= page.length && clock.now() < this.yieldsAt);
    // Otherwise a small journal would drop what is delivered but not saved, and the members would count that as missed.
    if (journal.end.bytes - (journal.cursorOf(name)?.bytes ?? 0) > journal.maxBytes / 4) tenure.saver.hurry();
    if (clock.now() < this.yieldsAt) return;
    await new Promise<void>((resolve) => clock.yield(resolve));
    this.yieldsAt = clock.now() + SLICE_MS;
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
