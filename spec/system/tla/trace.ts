import type { Configuration } from "../../../lib/core/configuration.js";
import type { Incarnation, NodeId } from "../../../lib/core/entry.js";
import type { EventBodies, EventType, RaftEvent } from "../../../lib/core/events.js";
import { readModule, runTlc } from "./tlc.js";

/** The kinds of event and the fields that `EventTrace.tla` reads. TLC does not see other kinds and fields. */
const FIELDS: { readonly [K in EventType]?: readonly (keyof EventBodies[K])[] } = {
  NodeStarted: ["incarnation", "role", "votedFor", "lastLog", "committed", "applied", "configuration"],
  RoleChanged: ["from", "to"],
  TermAdvanced: ["from", "cause"],
  HardStatePersisted: ["persistedTerm", "votedFor"],
  PreVoteStarted: ["forTerm", "lastLog"],
  PreVoteConcluded: ["granted", "by"],
  ElectionStarted: ["lastLog"],
  VoteGranted: ["to", "forTerm", "preVote"],
  VoteRejected: ["to", "forTerm", "preVote", "reason"],
  VoteReceived: ["from", "granted", "preVote"],
  ElectionWon: [],
  NewLeader: ["leaderId"],
  LeaderLost: ["previousLeaderId"],
  LeadershipAcquired: ["noopIndex"],
  LeadershipEstablished: ["commitIndex"],
  LatestLog: ["logId", "first", "count", "checksum", "origin"],
  EntriesPersisted: ["through"],
  LogTruncated: ["after", "removed", "persisted"],
  CommitAdvanced: ["from", "to"],
  EntriesApplied: ["from", "to"],
  LogCompacted: ["through"],
  MembershipAppended: ["configuration", "index", "entryTerm"],
  MembershipCommitted: ["configuration", "index"],
  MembershipReverted: ["configuration", "index"],
  ReplicationStarted: ["peer"],
  ReplicationProgressed: ["peer", "matched"],
  SnapshotSaved: ["last"],
  SnapshotInstalled: ["last", "configuration"],
};

export interface Verdict {
  /** The events that TLC has checked and accepted. */
  readonly accepted: readonly RaftEvent[];
  /** The first event that the specification does not allow; null if it allows all events. */
  readonly refused: RaftEvent | null;
}

/** Asks TLC whether the specification allows these events of a whole cluster, which starts with empty disks. */
export function checkTrace(published: readonly RaftEvent[]): Verdict {
  const events = published.filter(({ type }) => type in FIELDS);
  const { states } = runTlc(
    "EventTrace",
    { EventRaft: readModule("EventRaft"), Recorded: moduleOf(events) },
    ["INIT TraceInit", "NEXT TraceNext", "VIEW Position", 'CONSTANTS Ids <- RecordedIds Nobody = ""'],
    ["-XX:TieredStopAtLevel=1"], // the check ends before Java's optimizing compiler pays off
  );
  // Each accepted event adds one state to the initial state.
  return { accepted: events.slice(0, states - 1), refused: events[states - 1] ?? null };
}

/** The incarnations of each server, in order. The specification numbers them from 1. */
type Incarnations = ReadonlyMap<NodeId, readonly Incarnation[]>;

export function incarnationsOf(events: readonly RaftEvent[]): Incarnations {
  const incarnations = new Map<NodeId, Incarnation[]>();
  for (const event of events) {
    if (event.type !== "NodeStarted") continue;
    incarnations.set(event.nodeId, [...new Set(incarnations.get(event.nodeId)).add(event.incarnation)]);
  }
  return incarnations;
}

function moduleOf(events: readonly RaftEvent[]): string {
  const incarnations = incarnationsOf(events);
  return [
    "---- MODULE Recorded ----",
    `RecordedIds == <<${[...incarnations.keys()].sort().map(valueText).join(", ")}>>`,
    `Events == <<${events.map((event) => eventText(event, incarnations)).join(",\n")}>>`,
    "====",
  ].join("\n");
}

function eventText(event: RaftEvent, incarnations: Incarnations): string {
  const numberOf = (id: NodeId, incarnation = 0): number => (incarnations.get(id) ?? []).indexOf(incarnation) + 1;
  const membersText = (ids: readonly NodeId[], { identity }: Configuration): string =>
    `{${ids.map((id) => `<<"${id}", ${numberOf(id, identity?.incarnations[id])}>>`).join(", ")}}`;
  const fieldText = (name: string, value: unknown): string => {
    if (name === "incarnation") return String(numberOf(event.nodeId, value as Incarnation));
    if (name !== "configuration") return valueText(value);
    const members = value as Configuration;
    return `[voters |-> ${membersText(members.voters, members)}, outgoing |-> ${membersText(members.votersOutgoing, members)}]`;
  };
  const names = ["type", "nodeId", "term", ...(FIELDS[event.type] ?? [])];
  return `[${names.map((name) => `${name} |-> ${fieldText(name, Reflect.get(event, name))}`).join(", ")}]`;
}

/** Writes a value in TLA+. An array becomes a set, and null becomes the value of `Nobody`. */
function valueText(value: unknown): string {
  if (value === null) return '""';
  if (typeof value === "boolean") return value ? "TRUE" : "FALSE";
  if (typeof value !== "object") return JSON.stringify(value);
  if (Array.isArray(value)) return `{${value.map(valueText).join(", ")}}`;
  const fields = Object.entries(value).map(([name, each]) => `${name} |-> ${valueText(each)}`);
  return `[${fields.join(", ")}]`;
}
