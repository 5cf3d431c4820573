/** Tells how far behind each pipe is. A pipe that nobody runs can't say so, so every member reports all of them. */
import { exhaustMap, filter, map, type Observable, repeat, type Subscription, takeWhile, tap } from "rxjs";
import { RaftError } from "../../../base/errors.js";
import { after } from "../../../base/waits.js";
import type { PipeStatus } from "../../../core/application-events.js";
import type { Cursor } from "./journal.js";
import { PipeProblems } from "./pipe-problems.js";
import type { PipeService } from "./pipe-service.js";
import { pageAfter } from "./reader.js";
import { isBefore, type Row } from "./rows.js";

const MEASURE_MS = 1_000;
const NO_BACKLOG = { backlog: 0, backlogBytes: 0, maxBacklogBytes: 0, ageMs: 0, missed: 0 } as const;

/** Measures a second after a change, and then every second until no pipe has a backlog or a recent loss. */
export function watchBacklogs(service: PipeService, changes: Observable<void>): Subscription {
  const { coordination, internals, journal, unstarted } = service;
  const problems = new PipeProblems(service);
  let reported: readonly PipeStatus[] = [];
  const measurements = after(MEASURE_MS, coordination.clock).pipe(
    repeat(),
    map(() => measure(service)),
    filter((pipes) => pipes !== null),
    tap((pipes) => problems.review(pipes)),
    takeWhile((pipes) => problems.hasRecentLoss || pipes.some(({ backlog }) => backlog > 0), true),
  );
  return changes
    .pipe(
      filter(() => journal.hasPipes || unstarted.size > 0 || reported.length > 0),
      tap(() => internals.stream.fold.current.runningState === "running" && problems.meet()),
      exhaustMap(() => measurements),
      filter((pipes) => JSON.stringify(pipes) !== JSON.stringify(reported)),
    )
    .subscribe((pipes) => {
      reported = pipes;
      internals.stream.outbox.report({ type: "PipesMeasured", pipes });
    });
}

/** Null while the journal can't be read. */
function measure(service: PipeService): PipeStatus[] | null {
  const { internals, isInStep, journal, unstarted } = service;
  if (internals.stream.fold.current.runningState !== "running" || !isInStep()) return null;
  const waiting = [...unstarted]
    .filter(([name, { waitsFor }]) => waitsFor !== null && journal.cursorOf(name) === undefined)
    .map(([name, { waitsFor, isCatchingUp }]) => ({
      name,
      startIndex: null,
      waitsFor,
      ...(isCatchingUp === true && { isCatchingUp }),
      ...NO_BACKLOG,
    }));
  try {
    return [...journal.cursors.map((cursor) => statusOf(cursor, service)), ...waiting];
  } catch (error) {
    if (error instanceof RaftError) return null; // if the trouble lasts, the database or the pipe's job reports it
    throw error;
  }
}

export function statusOf(cursor: Cursor, { journal, coordination, failures, internals }: PipeService): PipeStatus {
  const wallTime = coordination.clock.wallTime();
  const { start, end } = journal;
  const page = pageAfter(cursor, journal, 1, internals.stream.fold.current.membership.effective.identity ?? {});
  const [next] = page;
  const oldest = page.find((item): item is Row => "time" in item && item.time > 0);
  const failure = failures.get(cursor.name);
  return {
    name: cursor.name,
    startIndex: cursor.startIndex,
    waitsFor: null,
    backlog: end.count - Math.max(start.count, cursor.count),
    backlogBytes: end.bytes - Math.max(start.bytes, cursor.bytes),
    maxBacklogBytes: journal.maxBytes,
    ageMs: Math.max(0, Math.round(wallTime - (oldest?.time ?? wallTime))),
    missed: cursor.missed + Math.max(0, start.count - cursor.count),
    ...(next && { nextId: `${next.index}:${next.nth}` }),
    ...(failure && !isBefore(failure.after, cursor) && { error: failure.error }),
  };
}
