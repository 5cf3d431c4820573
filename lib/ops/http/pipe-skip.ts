/**
 * An operator's skip is a `save` without a lock, which any member can log, and which every release with pipes applies.
 * A cursor has no holes, so only the next value can be skipped.
 */
import type { CallSignal } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import type { Progress } from "../../store/coordination/pipes/commands.js";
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

export function isTransitionId(value: unknown): boolean {
  return typeof value === "string" && /^\d{1,16}:\d{1,16}$/.test(value);
}

/** Resolves once the skip is committed. @throws {HttpProblem} 404, 409 or 503, and then it has skipped nothing. */
export async function skipTransition(skip: PipeSkip, { node, limits }: OpsService, signal: CallSignal): Promise<void> {
  const pipes = pipesOf(node, skip.name);
  const { clock } = pipes.coordination;
  const deadline = clock.now() + Math.max(limits.callTimeoutMs, 2 * SPLIT_MS);
  const attempt = (): { timeoutMs: number; signal: CallSignal } => ({
    timeoutMs: Math.max(1, Math.ceil((deadline - clock.now()) / 2)),
    signal,
  });
  const look = async (): Promise<Standing> => {
    await catchUp(node, "nothing was skipped", attempt());
    return standingOf(skip, pipes);
  };
  // The first value of a stuck batch may be a good one. A save that moves nothing tells the holder to split the batch.
  const { startIndex, index, nth, count, missed } = (await look()).cursor;
  await pipes.save({ name: skip.name, startIndex, index, nth, count, missed }, attempt());
  await pause(SPLIT_MS, clock, signal);
  const { afterNext } = await look();
  if (isBefore(afterNext, positionOf(skip)))
    throw refusal(409, "not_next", `must deliver earlier transitions before ${skip.id}`, skip, afterNext);
  await pipes.save({ name: skip.name, ...afterNext }, attempt());
}

interface Standing {
  readonly cursor: Cursor;
  readonly afterNext: Progress;
}

/** @throws {HttpProblem} unless the pipe has still to deliver the value. */
function standingOf(skip: PipeSkip, { journal, identity }: PipeService): Standing {
  const cursor = journal.cursorOf(skip.name);
  if (cursor === undefined) throw noPipe(skip.name, "rxraft status lists the pipes that have started");
  const target = positionOf(skip);
  const page = pageAfter(cursor, journal, 1, identity);
  const [next] = page;
  if (!isBefore(cursor, target)) throw refusal(409, "already_passed", `is already past ${skip.id}`, skip, next);
  const candidates = [...page, ...journal.rowsAfter({ index: target.index, nth: target.nth - 1 })];
  if (next === undefined || !candidates.some(({ index, nth }) => idOf(index, nth) === skip.id))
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
