/** Tells how far behind each pipe is. A pipe that nobody runs can't say so, so every member reports all of them. */
import { exhaustMap, filter, map, type Observable, repeat, type Subscription, takeWhile, tap } from "rxjs";
import { RaftError } from "../../../base/errors.js";
import { after } from "../../../base/waits.js";
import type { Warn } from "../../../base/warning.js";
import type { PipeStatus } from "../../../core/application-events.js";
import { warnerOf } from "../../../events/warnings.js";
import { describeBytes, some } from "../../../events/words.js";
import type { Cursor, Journal } from "./journal.js";
import type { PipeService } from "./pipe-service.js";

const MEASURE_MS = 1_000;
const NO_BACKLOG = { backlog: 0, backlogBytes: 0, maxBacklogBytes: 0, ageMs: 0, missed: 0 } as const;

/** Measures a second after a change, and then every second until no pipe has a backlog. */
export function watchBacklogs(service: PipeService, changes: Observable<void>): Subscription {
  const { coordination, internals, journal, unstarted } = service;
  const warnings = new BacklogWarnings(warnerOf(coordination.node.metrics));
  let reported: readonly PipeStatus[] = [];
  const measurements = after(MEASURE_MS, coordination.clock).pipe(
    repeat(),
    map(() => measure(service)),
    filter((pipes) => pipes !== null),
    takeWhile((pipes) => pipes.some(({ backlog }) => backlog > 0), true),
  );
  return changes
    .pipe(
      filter(() => journal.hasPipes || unstarted.size > 0 || reported.length > 0),
      tap(() => internals.stream.fold.current.runningState === "running" && warnings.meet(journal)),
      exhaustMap(() => measurements),
      filter((pipes) => JSON.stringify(pipes) !== JSON.stringify(reported)),
    )
    .subscribe((pipes) => {
      reported = pipes;
      internals.stream.outbox.report({ type: "PipesMeasured", pipes });
      warnings.review(pipes, journal);
    });
}

/** Null while the journal can't be read. */
function measure({ coordination, internals, isInStep, journal, unstarted }: PipeService): PipeStatus[] | null {
  if (internals.stream.fold.current.runningState !== "running" || !isInStep()) return null;
  const waiting = [...unstarted]
    .filter(([name, { waitsFor }]) => waitsFor !== null && journal.cursorOf(name) === undefined)
    .map(([name, { waitsFor }]) => ({ name, startIndex: null, waitsFor, ...NO_BACKLOG }));
  try {
    return [...journal.cursors.map((cursor) => statusOf(cursor, journal, coordination.clock.wallTime())), ...waiting];
  } catch (error) {
    if (error instanceof RaftError) return null; // if the trouble lasts, the database or the pipe's job reports it
    throw error;
  }
}

export function statusOf(cursor: Cursor, journal: Journal, wallTime: number): PipeStatus {
  const { start, end } = journal;
  const oldest = journal.rowsAfter(cursor).find(({ time }) => time > 0);
  return {
    name: cursor.name,
    startIndex: cursor.startIndex,
    waitsFor: null,
    backlog: end.count - Math.max(start.count, cursor.count),
    backlogBytes: end.bytes - Math.max(start.bytes, cursor.bytes),
    maxBacklogBytes: journal.maxBytes,
    ageMs: Math.max(0, Math.round(wallTime - (oldest?.time ?? wallTime))),
    missed: cursor.missed + Math.max(0, start.count - cursor.count),
  };
}

/** What has been said of a pipe since its backlog was last below a quarter of the bound. */
interface Said {
  readonly level: "nothing" | "half" | "overflow";
  readonly missed: number;
}

/** Warns once at half of the bound, and once when transitions are dropped. */
class BacklogWarnings {
  /** By `startIndex`. */
  private said = new Map<number | null, Said>();

  constructor(private readonly warn: Warn) {}

  /** The gaps that a consumer has got before this member has first seen its pipe are no news. */
  meet({ cursors }: Journal): void {
    for (const { startIndex, missed } of cursors)
      if (!this.said.has(startIndex)) this.said.set(startIndex, { level: "nothing", missed });
  }

  review(pipes: readonly PipeStatus[], journal: Journal): void {
    this.meet(journal);
    const before = this.said;
    this.said = new Map();
    for (const pipe of pipes) {
      const said = before.get(pipe.startIndex);
      if (said !== undefined) this.said.set(pipe.startIndex, { level: this.warnOf(pipe, said), missed: pipe.missed });
    }
  }

  private warnOf({ name, backlog, backlogBytes, maxBacklogBytes, missed }: PipeStatus, said: Said): Said["level"] {
    const [pipe, bound] = [`the pipe ${JSON.stringify(name)}`, describeBytes(maxBacklogBytes)];
    const advice = "Check its receiver, raise maxBacklogBytes, or if the pipe is retired, run rxraft reset-pipe";
    if (missed > said.missed) {
      const problem = `${pipe} has lost ${some(missed, "transition")} so far, because its backlog has exceeded ${bound}`;
      if (said.level !== "overflow") this.warn("RXRAFT_PIPE_OVERFLOW", `${problem}. ${advice}`);
      return "overflow";
    }
    if (backlogBytes < maxBacklogBytes / 4) return "nothing";
    if (backlogBytes < maxBacklogBytes / 2 || said.level !== "nothing") return said.level;
    const problem = `${pipe} is ${some(backlog, "transition")} behind, which take ${describeBytes(backlogBytes)}; beyond ${bound}, it loses the oldest`;
    this.warn("RXRAFT_PIPE_BACKLOG", `${problem}. ${advice}`);
    return "half";
  }
}
