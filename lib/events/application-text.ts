import type {
  ApplicationEventBodies,
  JobRun,
  LockChange,
  PipeStatus,
  ScheduleSlot,
  SlotChange,
} from "../core/application-events.js";
import type { EventOf } from "../core/events.js";
import { claimantText, count, duration, type Kind, timeText, warnIf } from "./words.js";

export const APPLICATION_KINDS: { readonly [K in keyof ApplicationEventBodies]: Kind<EventOf<K>> } = {
  // — Locks and schedules, on every member —
  LocksChanged: ["debug", (e) => firstOf(e.changes, describeLockChange)],
  LockExpired: [
    "warn",
    (e) => `${claimantText(e.owner, e.user)} has stopped renewing the lock ${quoted(e.name)}, and has lost it`,
  ],
  SlotsChanged: ["debug", (e) => firstOf(e.changes, describeSlotChange)],
  TablesCounted: [
    "debug",
    (e, node) =>
      `${node} has ${e.isLoaded ? "loaded " : ""}${count(e.locks, "lock")}, ${count(e.claims, "claim")}, ${count(e.schedules, "schedule")}, ${count(e.sessions, "session")}, ${count(e.keys, "key")} and ${count(e.timers, "timer")}`,
  ],
  SlotsOverdue: [
    (e) => warnIf(e.count > 0),
    (e) =>
      e.count === 0
        ? "no slot is overdue any more"
        : `${firstOf(e.slots, describeOverdue, e.count)}; ${OVERDUE_ADVICE}`,
  ],

  // — Actions, timers and wills, on every member —
  // Any client can cause it, so it must not fill a log.
  ActionsRefused: ["debug", (e, node) => `${node} has refused ${count(e.count, "action")} up to entry ${e.index}`],
  TimersFired: [
    (e) => (e.failed > 0 ? "warn" : "debug"),
    (e) =>
      `entry ${e.index} has fired ${count(e.count, "timer")}${e.error === null ? "" : `; ${e.failed} failed${namesOf(e.failedNames)}: ${e.error}`}`,
  ],
  ClientsGone: ["debug", (e) => `entry ${e.index} has made the wills of ${count(e.clients.length, "client")} due`],

  // — Pipes —
  PipeStarted: ["info", (e) => `the pipe ${quoted(e.name)} gets every transition after entry ${e.index}`],
  PipesMeasured: [
    "debug",
    (e) => (e.pipes.length === 0 ? "there is no pipe any more" : firstOf(e.pipes, describePipe)),
  ],

  // — The clients of one member —
  StreamsChanged: [
    "debug",
    (e, node) =>
      `${node} has ${count(e.streams, "stream")}: ${firstOf(e.changes, ({ owner, user, change }) => `that of ${claimantText(owner, user)} was ${change}`)}`,
  ],
  // Anybody can cause it, so it must not fill a log.
  RequestsDenied: ["debug", (e, node) => `${node} denied ${count(e.count, "request")} as ${e.reason}`],
  WritesShed: ["debug", (e, node) => `${node} is overloaded, and has refused ${count(e.count, "write")}`],
  BackupTaken: ["info", (e, node) => `${node} gave out a backup of ${e.bytes} bytes, through entry ${e.last.index}`],

  // — Any store, of itself —
  CallsEnded: [
    "debug",
    (e, node) =>
      `${count(e.count, e.kind)} of ${node} ended as ${e.outcome}, after ${(e.totalMs / e.count).toFixed(1)} ms on average`,
  ],
  // On a member, `LeaderLost` and `NewLeader` have told it already. Only a remote store has the term 0.
  ConnectionChanged: [
    (e) => (e.term > 0 ? "debug" : "info"),
    (e, node) =>
      e.connection === "live"
        ? `the store of ${node} is live${e.member === node ? "" : ` through ${e.member}`}`
        : `the store of ${node} is stale: ${e.reason}`,
  ],
  OwnLocksChanged: [
    "debug",
    (e, node) =>
      `${node} holds ${count(e.locksHeld, "lock")}: ${firstOf(e.changes, ({ name, change }) => `${quoted(name)} was ${change}`)}`,
  ],
  LockLost: ["warn", (e, node) => `${node} has lost the lock ${quoted(e.name)}: ${e.reason}`],
  PresenceLost: [
    "warn",
    (e, node) =>
      `${node} ${e.cause === "silent" ? "has not renewed its wills in time" : "can't dispatch its presence again"}, so it counts as gone${e.error === null ? "" : `: ${e.error}`}`,
  ],
  JobStarted: ["debug", (e, node) => `${describeRun(e)} has started on ${node}`],
  JobEnded: [
    (e) => (e.outcome === "failed" ? "warn" : "debug"),
    (e, node) =>
      `${describeRun(e)} ${e.outcome === "aborted" ? "was" : "has"} ${e.outcome} on ${node} after ${duration(e.ms)}${e.error === null ? "" : `: ${e.error}`}`,
  ],

  // — Errors and warnings —
  ErrorReported: [
    "warn",
    (e, node) =>
      e.source === "job"
        ? `the job ${quoted(e.subject)} has a problem on ${node}: ${e.error}`
        : `the ${e.source} of ${node} has had ${count(e.count, "error")} in ${quoted(e.subject)} (${e.error}); its onError has the details`,
  ],
  WarningRaised: ["warn", (e) => e.message],
  ProblemsReported: [
    ({ problems: [first] }) => (first?.severity === "critical" ? "error" : warnIf(first !== undefined)),
    ({ code, problems }, node) =>
      problems
        .map(({ message }) => message)
        .join(" ")
        .replace(/\.$/, "") || `the problem ${code} has ended on ${node}`,
  ],
};

const OVERDUE_ADVICE = "check the process that runs the schedule, or if it is retired, run rxraft reset-schedule";

function namesOf(timers: readonly string[] = []): string {
  return timers.length === 0 ? "" : ` (${firstOf(timers, quoted)})`;
}

function describeLockChange({ name, change, owner, user, token }: LockChange): string {
  const [who, lock] = [claimantText(owner, user), `the lock ${quoted(name)}`];
  if (change === "queued") return `${who} waits for ${lock}`;
  if (change === "granted") return `${who} holds ${lock}`;
  if (token === null) return `${who} no longer waits for ${lock}`;
  return `${who} has ${change === "released" ? "released" : "lost"} ${lock}`;
}

function describeSlotChange({ name, after }: SlotChange): string {
  const schedule = `the schedule ${quoted(name)}`;
  if (after === null) return `${schedule} has made room for another`;
  if (after.lastSlot === null) return `${schedule} waits for its first slot`;
  // The log does not say whether the slot has succeeded or was given up.
  const step = after.attempt === 0 ? "has closed" : `makes attempt ${after.attempt} at`;
  return `${schedule} ${step} the slot ${timeText(after.lastSlot)}`;
}

function describeOverdue({ name, slot }: ScheduleSlot): string {
  return `the schedule ${quoted(name)} has not started its slot ${timeText(slot)}`;
}

function describePipe({ name, waitsFor, backlog }: PipeStatus): string {
  const standing = waitsFor === null ? `is ${count(backlog, "transition")} behind` : `has not started: ${waitsFor}`;
  return `the pipe ${quoted(name)} ${standing}`;
}

function describeRun({ name, slot, attempt }: JobRun): string {
  return `the job ${quoted(name)} (${slot === null ? "" : `slot ${timeText(slot)}, `}attempt ${attempt})`;
}

const MAX_DESCRIBED = 3;

function firstOf<T>(items: readonly T[], describe: (item: T) => string, count = items.length): string {
  const others = count > MAX_DESCRIBED ? [`and ${count - MAX_DESCRIBED} more`] : [];
  return [...items.slice(0, MAX_DESCRIBED).map(describe), ...others].join("; ");
}

function quoted(name: string): string {
  return JSON.stringify(name);
}
