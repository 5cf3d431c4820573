import { exhaustMap, filter, takeUntil } from "rxjs";
import { messageOf } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import type { CallSignal } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import type { LogIndex } from "../../core/entry.js";
import { aborted } from "../../events/operators.js";
import { NO_QUERY } from "../../node/engine/calls/reads.js";
import { ENTRY_MS, type PipeService, type Unstarted } from "../coordination/pipes/pipe-service.js";
import { diagnosisOf } from "../coordination/retrying.js";
import type { JobSettings } from "../jobs/job-settings.js";

export interface PipeSettings extends JobSettings {
  readonly name: string;
  readonly maxBytes: number;
}

/** Actions may wait for the start, so the pause is short. */
const RETRY_MS = 50;
/** A start that takes longer than this says what it waits for. */
const USUAL_MS = 2_500;

/** Starts a pipe, and again after each reset: its holder may be in a long pause. Settles like the first start. */
export async function keepStarted(pipes: PipeService, settings: PipeSettings, signal: CallSignal): Promise<LogIndex> {
  const startIndex = await startPipe(pipes, settings, signal);
  pipes.journal.changes
    .pipe(
      filter(() => pipes.journal.cursorOf(settings.name) === undefined),
      exhaustMap(() => Promise.resolve().then(() => startPipe(pipes, settings, signal))), // not in the middle of a batch
      takeUntil(aborted(signal)),
    )
    .subscribe({ error: (error: unknown) => error === signal.reason || settings.report(error) });
  return startIndex;
}

/**
 * Gets a pipe into the log, unless it is there. That needs no lock, so the pipe counts even if its lock comes much later.
 * @returns the entry after which it counts.
 * @throws only the signal's reason.
 */
async function startPipe(pipes: PipeService, settings: PipeSettings, signal: CallSignal): Promise<LogIndex> {
  const { name } = settings;
  const { clock, node } = pipes.coordination;
  const lateAt = clock.now() + USUAL_MS;
  let warnAt = Infinity;
  let hasWarned = false;
  let failures = 0;
  signal.throwIfAborted();
  // A member that waits for its cluster, or has not caught up, can't tell whether the pipe misses anything.
  const catchUp = async (): Promise<null> => {
    await node.read(NO_QUERY, { timeoutMs: ENTRY_MS, signal });
    warnAt = clock.now() + USUAL_MS;
    return null;
  };
  pipes.noteUnstarted(name, { waitsFor: null, hasFailed: false });
  for (;;) {
    signal.throwIfAborted();
    const cursor = pipes.journal.cursorOf(name);
    if (cursor !== undefined) {
      pipes.noteUnstarted(name, null);
      pipes.internals.stream.outbox.report({ type: "PipeStarted", name, index: cursor.startIndex });
      return cursor.startIndex;
    }
    const step = warnAt === Infinity ? catchUp() : tryToOpen(pipes, settings, signal);
    const { waitsFor, hasFailed } = await outcomeOf(step, settings, signal);
    if (signal.aborted || waitsFor === null) continue;
    if (hasFailed || clock.now() >= lateAt) {
      pipes.noteUnstarted(name, { waitsFor, hasFailed, isCatchingUp: warnAt === Infinity && !hasFailed });
      const message = `the pipe ${JSON.stringify(name)} has not started, and gets no transition from before its start: ${waitsFor}`;
      // Without a leader there are no transitions either.
      const isNews: boolean =
        !hasWarned && (hasFailed || clock.now() >= warnAt) && node.metrics.value.leaderId !== null;
      if (isNews) pipes.internals.warn("RXRAFT_PIPE_WAITS", message);
      hasWarned ||= isNews;
    }
    await pause(hasFailed ? settings.retryDelayMs((failures += 1)) : RETRY_MS, clock, signal);
  }
}

/** Resolves with the obstacle, or with null once the pipe is logged. */
async function tryToOpen(
  pipes: PipeService,
  { name, maxBytes }: PipeSettings,
  signal: CallSignal,
): Promise<string | null> {
  const { obstacle } = pipes;
  if (obstacle === null) await pipes.open({ name, maxBytes }, { timeoutMs: ENTRY_MS, signal });
  return obstacle;
}

async function outcomeOf(
  step: Promise<string | null>,
  { report }: PipeSettings,
  signal: CallSignal,
): Promise<Unstarted> {
  try {
    return { waitsFor: await step, hasFailed: false };
  } catch (error) {
    signal.throwIfAborted();
    const hasFailed = judge(error) !== "again";
    if (hasFailed) report(error);
    return { waitsFor: diagnosisOf(error) ?? messageOf(error), hasFailed };
  }
}
