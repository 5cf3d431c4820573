import type { Configuration } from "../../../lib/core/configuration.js";
import type { LogId } from "../../../lib/core/entry.js";
import type { EventType, RaftEventBody } from "../../../lib/core/events.js";
import { idText, membersText } from "./words.js";

/** Transcripts leave these events out, because they only repeat what the rest of the turn shows. */
const BOOK_KEEPING: ReadonlySet<EventType> = new Set<EventType>([
  "HardStatePersisted", // ← write is durable
  "EntriesPersisted", // ← write is durable
  "EntriesApplied", // ← applied
  "LatestLog", // ↓ write
  "ProposalsAccepted", // = answer
  "PeerContacted", // ← any reply
]);

/** Transcripts leave these fields out, because the messages and the write of the same turn show them. */
const REPEATED_FIELDS: Partial<Record<EventType, string>> = {
  PreVoteStarted: "lastLog",
  ElectionStarted: "lastLog",
  MembershipAppended: "entryTerm",
};

/** Shows events that transcripts leave out by default. */
export interface Shown {
  /** Shows heartbeats, their replies, and `QuorumAcknowledged`. */
  readonly showRounds?: boolean;
  /** Shows `ReplicationProgressed`. */
  readonly showProgress?: boolean;
}

export function isShown({ type }: RaftEventBody, { showRounds = false, showProgress = false }: Shown): boolean {
  if (type === "QuorumAcknowledged") return showRounds;
  return type === "ReplicationProgressed" ? showProgress : !BOOK_KEEPING.has(type);
}

/** `VoteGranted to a, forTerm 2, preVote yes`. Times are left out, because they depend on the seed. */
export function eventText(event: RaftEventBody): string {
  if (event.type === "RoleChanged") return `RoleChanged ${event.from}→${event.to} (${event.reason})`;
  if (event.type === "TermAdvanced") return `TermAdvanced ${event.from}→${event.to} (${event.cause})`;
  if (event.type === "NodeStarted") {
    return `NodeStarted ${event.role} t${event.term}, ${event.votedFor === null ? "no vote" : `voted ${event.votedFor}`}, log ${idText(event.lastLog)}, committed ${idText(event.committed)}`;
  }
  const fields = Object.entries(event).filter(
    ([name, value]) => !["type", "term", REPEATED_FIELDS[event.type]].includes(name) && value !== "" && !isTime(name),
  );
  return [event.type, fields.map(([name, value]) => `${name} ${valueText(value)}`).join(", ")].join(" ").trimEnd();
}

function isTime(name: string): boolean {
  return name === "ms" || name === "since" || name.endsWith("Ms");
}

function valueText(value: unknown): string {
  if (value === null) return "none";
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (Array.isArray(value)) return value.length === 0 ? "nobody" : value.join(" ");
  if (typeof value !== "object") return `${value as string | number}`;
  return "voters" in value ? membersText(value as Configuration) : idText(value as LogId);
}
