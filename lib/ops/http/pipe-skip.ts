/**
 * An operator's skip is a `save` without a lock, which any member can log, and which every release with pipes applies.
 * A cursor has no holes, so only the next value can be skipped.
 */
import { filter, firstValueFrom, map, takeUntil } from "rxjs";
import type { CallSignal } from "../../base/ports.js";
import { after, pause } from "../../base/waits.js";
import { STAND_IN } from "../../store/coordination/wait-after-recovery.js";
import { lockOfPipe, type Progress } from "../../store/coordination/pipes/commands.js";
import type { Cursor } from "../../store/coordination/pipes/journal.js";
import type { PipeService } from "../../store/coordination/pipes/pipe-service.js";
import { isBefore, type Position } from "../../store/coordination/pipes/rows.js";
import { pageAfter, progressAfter } from "../../store/coordination/pipes/reader.js";
import { idOf } from "../../store/transitions.js";
import { catchUp } from "./catch-up.js";
import { HttpProblem } from "./exchange.js";
import type { OpsService } from "./handler.js";
import { noPipe, pipesOf } from "./pipe-reset.js";

/** The body of `POST /skip-transition`, and its answer. */
export interface PipeSkip {
  readonly name: string;
  readonly id: string;
}

/** The time that the holder gets to deliver the values of its batch one at a time, and to save its progress. */
const SPLIT_MS = 3_000;
const CONFIRM_MS = 2_000;

export function isTransitionId(value: unknown): boolean {
  return typeof value === "string" && /^\d{1,16}:\d{1,16}$/.test(value);
}

/**
 * Resolves once the skip is committed.
 *
 * 1. If the stuck batch has several values, the holder aborts it, and gets 3 s to deliver them one at a time.
 * 2. If the pipe then waits at the given id, that transition is skipped. Otherwise nothing is skipped: the answer names
 * the transition that is next.
 * The first value of a stuck batch may be a good one. So with a `maxBatch` above 1, it is skipped only after it has
 * failed in a batch of its own, or has hung there for five minutes. The value for a gap is never skipped.
 *
 * @throws {HttpProblem} 404, 409 or 503, and then it has skipped nothing.
 */
export async function skipTransition(skip: PipeSkip, { node, limits }: OpsService, signal: CallSignal): Promise<void> {
  const pipes = pipesOf(node, skip.name);
  const { clock } = pipes.coordination;
  const deadline = clock.now() + Math.max(limits.callTimeoutMs, 2 * SPLIT_MS + CONFIRM_MS);
  const attempt = (): { timeoutMs: number; signal: CallSignal } => ({
    timeoutMs: Math.max(1, Math.ceil((deadline - clock.now()) / 2)),
    signal,
  });
  const look = async (): Promise<PipePosition> => {
    await catchUp(node, "nothing was skipped", attempt());
    return standingOf(skip, pipes);
  };
  // A save that moves nothing asks the holder to split its batch, or to confirm that the next value is at fault.
  const askHolder = ({ startIndex, index, nth, count, missed }: Cursor): Promise<void> =>
    pipes.save({ name: skip.name, startIndex, index, nth, count, missed }, attempt());
  const first = await look();
  const wasHeld = isHeld(skip, pipes);
  await askHolder(first.cursor);
  await pause(SPLIT_MS, clock, signal);
  const { cursor, afterNext } = await look();
  if (isBefore(afterNext, positionOf(skip)))
    throw refusal(409, "not_next", `must deliver earlier transitions before ${skip.id}`, skip, afterNext);
  // The status names the first value of a stuck batch, which may be a good one. A later one is the operator's own choice.
  if (!isBefore(first.cursor, cursor) && (wasHeld || isHeld(skip, pipes))) {
    const [isConfirmed] = await Promise.all([confirmationAt(cursor, pipes), askHolder(cursor)]);
    const reason = `is not known to fail or hang at ${skip.id} in a batch of its own (try again later if it stays there)`;
    if (!isConfirmed) throw refusal(409, "not_stuck", reason, skip, afterNext);
  }
  await pipes.save({ name: skip.name, ...afterNext }, attempt());
}

/** A pipe that counts as stuck has had a holder lately, which may be restarting. */
function isHeld({ name }: PipeSkip, { coordination }: PipeService): boolean {
  const holder = coordination.tables.locks.holderOf(lockOfPipe(name));
  if (holder !== undefined && holder.id !== STAND_IN.id) return true;
  const { problems } = coordination.node.metrics.value;
  return problems.some(({ code, subject }) => code === "pipeStuck" && subject === name);
}

function confirmationAt(cursor: Cursor, { journal, coordination }: PipeService): Promise<boolean> {
  const confirmations = journal.stuckReports.pipe(
    filter(({ name, index, nth }) => name === cursor.name && index === cursor.index && nth === cursor.nth),
    map(() => true),
    takeUntil(after(CONFIRM_MS, coordination.clock)),
  );
  return firstValueFrom(confirmations, { defaultValue: false });
}

interface PipePosition {
  readonly cursor: Cursor;
  readonly afterNext: Progress;
}

/** @throws {HttpProblem} unless the pipe has still to deliver the value, and that is a transition. */
function standingOf(skip: PipeSkip, { journal, identity }: PipeService): PipePosition {
  const cursor = journal.cursorOf(skip.name);
  if (cursor === undefined) throw noPipe(skip.name, "rxraft status lists the pipes that have started");
  const target = positionOf(skip);
  const page = pageAfter(cursor, journal, 1, identity);
  const [next] = page;
  if (!isBefore(cursor, target)) throw refusal(409, "already_passed", `is already past ${skip.id}`, skip, next);
  const candidates = [...page, ...journal.rowsAfter({ index: target.index, nth: target.nth - 1 })];
  const origin = candidates.find(({ index, nth }) => idOf(index, nth) === skip.id)?.origin;
  if (origin === "start" || origin === "restored" || origin === "overflow") {
    const reason = `must tell its consumer of the gap "${origin}" (repair the consumer, or restart its process if it hangs)`;
    throw refusal(409, "is_gap", reason, skip, next);
  }
  if (next === undefined || origin === undefined)
    throw refusal(404, "no_transition", `has no transition ${skip.id} in its backlog`, skip, next);
  return { cursor, afterNext: progressAfter(cursor, next) };
}

function positionOf({ id }: PipeSkip): Position {
  const [index, nth] = id.split(":");
  return { index: Number(index), nth: Number(nth) };
}

function refusal(status: 404 | 409, code: string, reason: string, { name }: PipeSkip, next?: Position): HttpProblem {
  const nextId = next === undefined ? null : idOf(next.index, next.nth);
  const standing = nextId === null ? "it is up to date" : `its next transition is ${nextId}`;
  const message = `nothing was skipped, because the pipe ${JSON.stringify(name)} ${reason}; ${standing}`;
  return new HttpProblem(status, code, message, {}, { nextId });
}
