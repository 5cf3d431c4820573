/**
 * Validates the data that the page gets from files and nodes. Files are untrusted, because anybody may have made them.
 */
import type { Rows } from "../../store/coordination/mirror.js";
import { NO_APPLICATION_METRICS } from "../../events/application-metrics.js";
import { initialMetrics, type RaftMetrics } from "../../events/metrics.js";

export const MAX_NODES = 32;

/**
 * Validates `value`. `checked` is an earlier value that passed the same check. Fields that are identical in `value` and
 * `checked` are not checked again.
 */
type Check = (value: unknown, checked?: unknown) => boolean;

export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

export function isName(value: unknown): value is string {
  return typeof value === "string" && value.length > 0 && value.length <= 128;
}

/** True for a timestamp, in ms since 1970, that a `Date` can represent. */
export function isTime(value: unknown): value is number {
  return typeof value === "number" && value >= 0 && value < 1e14;
}

/**
 * Checks the fields that all events share. `History` checks the other fields by using them: it calls `describeEvent`
 * and `reduceMetrics`, and skips the event if either fails (see `checkedFold`).
 */
export function hasItemShape(value: unknown): boolean {
  if (!isObject(value)) return false;
  const { type } = value;
  return isName(type) && (OTHER_ITEMS.get(type) ?? envelope)(value) && (EVIDENCE.get(type)?.(value) ?? true);
}

export function isMetrics(value: unknown, checked?: RaftMetrics): value is RaftMetrics {
  return metrics(value, checked);
}

export function isProblemList(value: unknown): boolean {
  return problems(value);
}

/** True for some or all lists of a member's tables. */
export function isRows(value: unknown): value is Partial<Rows> {
  return rows(value);
}

function fields(checks: Readonly<Record<string, Check>>): Check {
  const list = Object.entries(checks);
  return (value, checked) =>
    isObject(value) &&
    list.every(([name, check]) =>
      isObject(checked) ? value[name] === checked[name] || check(value[name], checked[name]) : check(value[name]),
    );
}

/**
 * Builds a `Check` that requires the same field types as `example` has. `exceptions` replaces the checks of individual
 * fields.
 */
function like(example: unknown, exceptions: Readonly<Record<string, Check>> = {}): Check {
  if (typeof example === "number") return number;
  if (!isObject(example)) return (value) => typeof value === typeof example;
  const checks = Object.fromEntries(Object.entries(example).map(([name, field]) => [name, like(field)]));
  return fields({ ...checks, ...exceptions });
}

function orNull(check: Check): Check {
  return (value) => value === null || check(value);
}

/** For a field that may be absent, such as one that the nodes and recordings of older releases lack. */
function optional(check: Check): Check {
  return (value) => value === undefined || check(value);
}

function listOf(check: Check): Check {
  return (value) => Array.isArray(value) && value.every((each) => check(each));
}

function byNode(check: Check): Check {
  return (value) => isObject(value) && names(Object.keys(value)) && Object.values(value).every((each) => check(each));
}

const number: Check = (value) => typeof value === "number" && Math.abs(value) <= Number.MAX_SAFE_INTEGER;
const text = like("");
const names: Check = (value) => Array.isArray(value) && value.length <= MAX_NODES && value.every(isName);
const configuration = fields({
  voters: names,
  votersOutgoing: names,
  learners: names,
  nodes: byNode(fields({ address: text })),
});
const groups: Check = (value) =>
  Array.isArray(value) && value.length <= MAX_NODES && value.every((each) => names(each));
const difference = fields({ index: number, path: text, groups });
const comparison = fields({
  verdict: text,
  time: number,
  equalIndex: number,
  difference: orNull(difference),
  outvoted: names,
  changedReplays: names,
  unchecked: byNode(text),
});
const pipe = fields({
  name: text,
  startIndex: orNull(number),
  waitsFor: orNull(text),
  isCatchingUp: optional(like(false)),
  backlog: number,
  backlogBytes: number,
  maxBacklogBytes: number,
  ageMs: number,
  missed: number,
  nextId: optional(text),
  error: optional(text),
});
const problems = listOf(
  fields({ code: text, severity: text, subject: text, sinceTime: isTime, message: text, nextStep: text }),
);
const ROLES: readonly unknown[] = ["follower", "preCandidate", "candidate", "leader", "learner"];

const metrics = like(initialMetrics(), {
  role: (value) => ROLES.includes(value),
  fatalError: orNull(text),
  problems: optional(problems),
  isRemoved: optional(like(false)),
  unfitReason: optional(orNull(text)),
  hasLostFiles: optional(like(false)),
  comparison: optional(orNull(comparison)),
  versions: optional(like(initialMetrics().versions, { heldBackBy: names })),
  votedFor: orNull(isName),
  leaderId: orNull(isName),
  leadership: orNull(like({ established: true, leaseValid: true })),
  membership: fields({
    effective: configuration,
    effectiveIndex: number,
    committed: configuration,
    committedIndex: number,
  }),
  replication: byNode(fields({ state: text, matched: number, next: number, rttMs: orNull(number) })),
  unreachable: byNode(text),
  storage: optional(
    orNull(
      fields({
        logBytes: number,
        snapshotBytes: number,
        stateBytes: number,
        databaseBytes: optional(number),
        freeBytes: optional(number),
        isLogFull: optional(like(false)),
        marginBytes: optional(number),
        isGrowthRefused: optional(like(false)),
        isApplyBlocked: optional(like(false)),
      }),
    ),
  ),
  certificateExpiryTime: optional(orNull(number)),
  exposedAddress: optional(orNull(text)),
  sqliteConflict: optional(orNull(text)),
  changeoverDelay: optional(orNull(text)),
  foreignPeers: optional(orNull(names)),
  lastQuorumAckAt: orNull(number),
  application: optional(
    like(NO_APPLICATION_METRICS, {
      actionsRefused: optional(number),
      writesShed: optional(number),
      lastBackupTime: optional(number),
      pipes: optional(listOf(pipe)),
    }),
  ),
});

const claimant = { owner: text, user: orNull(text) };
const claim = { ...claimant, name: text, token: orNull(number), ttlMs: number };
const stream = { ...claimant, client: text };
const progress = { lastSlot: orNull(number), attempt: number, nextSlot: orNull(number) };
const rows = fields({
  claims: optional(listOf(fields(claim))),
  schedules: optional(listOf(fields({ name: text, ...progress }))),
  streams: optional(listOf(fields(stream))),
});
const slotChange = fields({
  index: number,
  name: text,
  before: orNull(fields(progress)),
  after: orNull(fields(progress)),
});

const envelope = fields({ seq: number, runId: isName, nodeId: isName, at: number, wallTime: isTime, term: number });

/** Validators for the event fields that the page uses to explain incidents, and to follow the tables. */
const EVIDENCE: ReadonlyMap<string, Check> = new Map([
  ["EventLoopStalled", fields({ stalledMs: number })],
  ["ElectionTimeoutElapsed", fields({ timeoutMs: number })],
  ["PeerUnreachable", fields({ peer: isName, error: text })],
  ["FatalErrorRaised", fields({ error: text })],
  ["WarningRaised", fields({ code: text, message: text })],
  ["ProblemsReported", fields({ code: text, problems })],
  ["MemberLostData", fields({ member: isName })],
  ["StatesDiffer", difference],
  ["StateMigrated", fields({ version: number, index: number })],
  ["VoteGranted", fields({ to: isName, forTerm: number })],
  ["LocksChanged", fields({ changes: listOf(fields({ ...claim, index: number, change: text, place: number })) })],
  ["LockExpired", fields({ ...claimant, index: number, name: text, token: number })],
  ["SlotsChanged", fields({ changes: listOf(slotChange), plans: listOf(fields({ name: text, slot: number })) })],
  ["StreamsChanged", fields({ changes: listOf(fields({ ...stream, change: text })) })],
]);

const OTHER_ITEMS: ReadonlyMap<string, Check> = new Map([
  ["CurrentState", fields({ metrics })],
  ["EventsMissed", fields({ from: number, to: number })],
  ["Connected", fields({ clockOffsetMs: number })],
  ["Disconnected", fields({ reason: text })],
]);
