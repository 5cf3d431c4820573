/** What a member does for the schedules of its callers and clients. */
import { ConfigError, OverloadedError } from "../../base/errors.js";
import { CLEAN_STOP_FORMAT, COORDINATION_CLEANUP_FORMAT } from "../../base/formats.js";
import type { Limits } from "../../base/limits.js";
import { timeText } from "../../events/words.js";
import type { CoordinationService } from "./coordination-service.js";
import { MAX_SCHEDULES, type ScheduleProgress, type ScheduleStep } from "./schedule-table.js";
import type { ScheduleRequest } from "./tables.js";
import type { Capacity } from "./user-counts.js";

/** No earlier slot runs after a recorded one. So a caller can silence a schedule for this long, and no longer. */
const MAX_AHEAD_MS = 300_000;

/** Proposes a step, which must be valid, and returns the schedule's progress. */
export async function recordStep(
  coordinationService: CoordinationService,
  { step, claim, next, stopped }: ScheduleRequest,
  user: string,
  limits: Limits,
): Promise<ScheduleProgress> {
  const afterStop = stopped && (await recordCleanStop(coordinationService, step.name, stopped, limits));
  if (afterStop) return afterStop;
  refuseIfFarAhead(step, coordinationService);
  // Copy field by field, so that nothing else from a client enters the log.
  const { type, name, slot, attempt, term } = step as typeof step & Partial<ScheduleProgress>;
  const numbers = type === "startSlot" ? { attempt, term } : type === "takeSlot" ? { term } : {};
  const known = { step: { type, name, slot, ...numbers }, ...(claim && { claim }), ...(next && { next }) };
  const { progress, limit } = await coordinationService.apply(
    { type: "slots", format: COORDINATION_CLEANUP_FORMAT, user, ...(known as ScheduleRequest) },
    limits,
  );
  if (progress === null) throw tooManySchedules(limit ?? "all");
  return progress;
}

/** Resolves with null if there is no such schedule, or if a wrapper may not know the command. */
export async function recordCleanStop(
  coordinationService: CoordinationService,
  name: string,
  { slot, attempt, term }: ScheduleProgress,
  limits: Limits,
): Promise<ScheduleProgress | null> {
  if (coordinationService.isWrapped) return null;
  const step = { type: "stopSlot", name, slot, attempt, term } as const;
  return (await coordinationService.apply({ type: "slots", format: CLEAN_STOP_FORMAT, step }, limits)).progress;
}

/** A `ConfigError` sends a client on to the other members, in case this one has the wrong clock. */
function refuseIfFarAhead({ name, slot }: ScheduleStep, { clock, node, tables }: CoordinationService): void {
  const now = clock.wallTime();
  if (slot <= now + MAX_AHEAD_MS || slot <= (tables.schedules.get(name)?.slot ?? 0)) return;
  const allowed = `at most ${MAX_AHEAD_MS / 60_000} minutes after ${timeText(now)}, the time of the member ${node.metrics.value.nodeId}; correct the clocks`;
  throw new ConfigError([
    { option: `the time of the schedule ${JSON.stringify(name)}`, value: timeText(slot), allowed },
  ]);
}

function tooManySchedules(limit: keyof Capacity): OverloadedError {
  return new OverloadedError(
    limit === "all" ? "schedules" : "schedules of one user",
    MAX_SCHEDULES[limit],
    "stop a schedule",
    "cluster",
  );
}
