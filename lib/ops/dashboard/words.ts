/** Formats times and the ids of nodes for the page, and explains Raft's vocabulary. */
import type { NodeId } from "../../core/entry.js";
import type { Comparison } from "../../core/events.js";

/** The local time as "12:03:07". */
export function clock(timeMs: number): string {
  const date = new Date(timeMs);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => String(part).padStart(2, "0")).join(":");
}

/** The local time as "12:03:07.250". */
export function exactClock(timeMs: number): string {
  return `${clock(timeMs)}.${String(new Date(timeMs).getMilliseconds()).padStart(3, "0")}`;
}

/** The local date as "2026-03-09". */
export function day(timeMs: number): string {
  const date = new Date(timeMs);
  return [date.getFullYear(), date.getMonth() + 1, date.getDate()]
    .map((part) => String(part).padStart(2, "0"))
    .join("-");
}

/** Wraps a node's id in invisible characters that `printable` keeps, so that the `Sentence` component can highlight it. */
export function named(id: string): string {
  return `\u2062${id}\u2063`;
}

/** Returns a copy with the node ids marked for highlighting (see `named`). */
export function withNamedMembers(comparison: Comparison): Comparison {
  const { difference, outvoted, changedReplays, unchecked } = comparison;
  return {
    ...comparison,
    difference: difference && { ...difference, groups: namedGroups(difference.groups) },
    outvoted: outvoted.map(named),
    changedReplays: changedReplays.map(named),
    unchecked: Object.fromEntries(Object.entries(unchecked).map(([id, reason]) => [named(id), reason])),
  };
}

export function namedGroups(groups: readonly (readonly NodeId[])[]): NodeId[][] {
  return groups.map((group) => group.map(named));
}

/** Splits a sentence at the characters that `named` inserted. The parts with odd indexes are ids. */
export function partsOf(sentence: string): string[] {
  return sentence.split(/\u2062([^\u2062\u2063]*)\u2063/);
}

/**
 * Matches a word that is followed by punctuation, the end of the text, or a word such as "is" or "and". This
 * distinguishes the node "a" ("a is down") from the article ("a learner").
 */
const POSSIBLE_ID =
  /(?<=^| )[a-z][\w-]*(?=[,.;:]?$|[,.;:] | (?:is|are|was|has|had|may|can't|says|leads|leaves|rejoins|answers|jumped|and|at|an)\b)/gi;

/**
 * Applies `named` to the node ids in existing text, such as an error message. An id such as "a" can also be an
 * ordinary word, so an id is wrapped only where `POSSIBLE_ID` matches.
 */
export function withNames(text: string, ids: readonly string[]): string {
  return text.replace(POSSIBLE_ID, (word) => (ids.includes(word) ? named(word) : word));
}

/** Translates common socket errors into plain words, such as `ECONNREFUSED` into "connection refused". */
export function plainError(error: string): string {
  if (error.includes("ECONNREFUSED")) return "connection refused";
  if (/ECONNRESET|EPIPE/.test(error)) return "connection broken";
  if (error === "closed by the peer") return "it closed the connection";
  if (/ETIMEDOUT|stopped answering/.test(error)) return "no answer in time";
  return error.slice(0, 200);
}

export const GLOSSARY = {
  Leader: "The one node that orders all writes and copies them to the others.",
  Follower: "A node that copies the leader's log. It votes when the leader is gone.",
  Candidate: "A node that hears no leader and asks the others to elect it.",
  Learner: "A node that copies the log but has no vote. New members begin as learners.",
  Majority: "More than half of the voters. Every election and every write needs a majority.",
  Term: "The number of an election. Each term has at most one leader.",
  Lease: "A short time in which no other node can be elected. Heartbeats renew it.",
  Log: "The numbered list of all writes. Each write is an entry.",
  First: "The oldest entry that the node still has. A snapshot replaces older entries.",
  Applied: "The node's state includes the log up to this entry.",
  Committed: "A majority has saved the log up to this entry, so this part is final.",
  Last: "The newest entry in the node's log.",
  "On the way": "Entries that the leader has sent and the node has not confirmed yet.",
  Lag: "Entries of the leader's log that the node has not confirmed yet.",
  Disk: "The duration of the node's latest write to its disk.",
  Network: "How long the latest heartbeat took from the leader to the node and back.",
  Snapshot: "A saved copy of the state. It lets a node delete old entries.",
  Token: "A number that grows with each holder of a lock, so that other systems can refuse an earlier holder.",
  Slot: "One planned run of a schedule, such as today at 03:00.",
  Backlog: "The transitions that a pipe has still to deliver. Beyond its bound, the oldest are lost.",
  Client: "A process or a page that uses the cluster without being a member.",
};
