/**
 * Validates the data that the page gets from files and nodes. Files are untrusted, because anybody may have made them.
 */
import { isTime } from "../../base/fields.js";
import { type Check, isText, listOf, optional, orNull, shape } from "../../base/shapes.js";
import { isRecord } from "../../core/is-record.js";
import type { Rows } from "../../store/coordination/mirror.js";
import { NO_APPLICATION_METRICS } from "../../events/application-metrics.js";
import { initialMetrics, type RaftMetrics } from "../../events/metrics.js";
import { isProblemList } from "../status/problems.js";

export const MAX_NODES = 32;

export function isName(value: unknown): value is string {
  return typeof value === "string" && value.length > 0 && value.length <= 128;
}

/**
 * Checks the fields that all events share. `History` checks the other fields by using them: it calls `describeEvent`
 * and `reduceMetrics`, and skips the event if either fails (see `checkedFold`).
 */
export function hasItemShape(value: unknown): boolean {
  if (!isRecord(value)) return false;
  const { type } = value;
  return isName(type) && (OTHER_ITEMS.get(type) ?? envelope)(value) && (EVIDENCE.get(type)?.(value) ?? true);
}

export function isMetrics(value: unknown, checked?: RaftMetrics): value is RaftMetrics {
  return metrics(value, checked);
}

/** True for some or all lists of a member's tables. */
export function isRows(value: unknown): value is Partial<Rows> {
  return rows(value);
}

/**
 * Builds a `Check` that requires the same field types as `example` has. `exceptions` replaces the checks of individual
 * fields.
 */
function like(example: unknown, exceptions: Readonly<Record<string, Check>> = {}): Check {
  if (typeof example === "number") return number;
  if (!isRecord(example)) return (value) => typeof value === typeof example;
  const checks = Object.fromEntries(Object.entries(example).map(([name, field]) => [name, like(field)]));
  return shape({ ...checks, ...exceptions });
}

function byNode(check: Check): Check {
  return (value) => isRecord(value) && names(Object.keys(value)) && Object.values(value).every((each) => check(each));
}

const number: Check = (value) => typeof value === "number" && Math.abs(value) <= Number.MAX_SAFE_INTEGER;
const names: Check = (value) => Array.isArray(value) && value.length <= MAX_NODES && value.every(isName);
const configuration = shape({
  voters: names,
  votersOutgoing: names,
  learners: names,
  nodes: byNode(shape({ address: isText })),
});
const groups: Check = (value) =>
  Array.isArray(value) && value.length <= MAX_NODES && value.every((each) => names(each));
const difference = shape({ index: number, path: isText, groups });
const comparison = shape({
  verdict: isText,
  time: number,
  equalIndex: number,
  difference: orNull(difference),
  outvoted: names,
  changedReplays: names,
  unchecked: byNode(isText),
});
const pipe = shape({
  name: isText,
  startIndex: orNull(number),
  waitsFor: orNull(isText),
  isCatchingUp: optional(like(false)),
  backlog: number,
  backlogBytes: number,
  maxBacklogBytes: number,
  ageMs: number,
  missed: number,
  nextId: optional(isText),
  error: optional(isText),
});
const ROLES: readonly unknown[] = ["follower", "preCandidate", "candidate", "leader", "learner"];

const metrics = like(initialMetrics(), {
  role: (value) => ROLES.includes(value),
  fatalError: orNull(isText),
  problems: isProblemList,
  unfitReason: orNull(isText),
  comparison: orNull(comparison),
  versions: like(initialMetrics().versions, { heldBackBy: names }),
  votedFor: orNull(isName),
  leaderId: orNull(isName),
  leadership: orNull(like({ established: true, leaseValid: true })),
  membership: shape({
    effective: configuration,
    effectiveIndex: number,
    committed: configuration,
    committedIndex: number,
  }),
  replication: byNode(shape({ state: isText, matched: number, next: number, rttMs: orNull(number) })),
  unreachable: byNode(isText),
  storage: orNull(
    shape({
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
  certificateExpiryTime: orNull(number),
  exposedAddress: orNull(isText),
  sqliteConflict: orNull(isText),
  foreignPeers: orNull(names),
  lastQuorumAckAt: orNull(number),
  application: like(NO_APPLICATION_METRICS, { lastBackupTime: optional(number), pipes: optional(listOf(pipe)) }),
});

const claimant = { owner: isText, user: orNull(isText) };
const claim = { ...claimant, name: isText, token: orNull(number), ttlMs: number };
const stream = { ...claimant, client: isText };
const progress = { lastSlot: orNull(number), attempt: number, nextSlot: orNull(number) };
const rows = shape({
  claims: optional(listOf(shape(claim))),
  schedules: optional(listOf(shape({ name: isText, ...progress }))),
  streams: optional(listOf(shape(stream))),
});
const slotChange = shape({
  index: number,
  name: isText,
  before: orNull(shape(progress)),
  after: orNull(shape(progress)),
});

const envelope = shape({ seq: number, runId: isName, nodeId: isName, at: number, wallTime: isTime, term: number });

/** Validators for the event fields that the page uses to explain incidents, and to follow the tables. */
const EVIDENCE: ReadonlyMap<string, Check> = new Map([
  ["EventLoopStalled", shape({ stalledMs: number })],
  ["ElectionTimeoutElapsed", shape({ timeoutMs: number })],
  ["PeerUnreachable", shape({ peer: isName, error: isText })],
  ["FatalErrorRaised", shape({ error: isText })],
  ["WarningRaised", shape({ code: isText, message: isText })],
  ["ProblemsReported", shape({ code: isText, problems: isProblemList })],
  ["MemberLostData", shape({ member: isName })],
  ["StatesDiffer", difference],
  ["StateMigrated", shape({ version: number, index: number })],
  ["VoteGranted", shape({ to: isName, forTerm: number })],
  ["LocksChanged", shape({ changes: listOf(shape({ ...claim, index: number, change: isText, place: number })) })],
  ["LockExpired", shape({ ...claimant, index: number, name: isText, token: number })],
  ["SlotsChanged", shape({ changes: listOf(slotChange), plans: listOf(shape({ name: isText, slot: number })) })],
  ["StreamsChanged", shape({ changes: listOf(shape({ ...stream, change: isText })) })],
]);

const OTHER_ITEMS: ReadonlyMap<string, Check> = new Map([
  ["CurrentState", shape({ metrics })],
  ["EventsMissed", shape({ from: number, to: number })],
  ["Connected", shape({ clockOffsetMs: number })],
  ["Disconnected", shape({ reason: isText })],
]);
