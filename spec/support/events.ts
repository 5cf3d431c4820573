import { type LogId, type Term } from "../../lib/core/entry.js";
import type { EventOf, EventType, RaftEvent, RaftEventBody } from "../../lib/core/events.js";
import type { BodyOf } from "../../lib/events/metrics-rules.js";
import { EXAMPLES, testBody, THREE_VOTERS } from "../../lib/testing/test-event.js";

export { THREE_VOTERS };

/** Every event type, in the order of `EXAMPLES`. */
export const EVENT_TYPES = Object.keys(EXAMPLES) as EventType[];

/** An event as the core emits it: the example of its type, with some fields replaced. */
export function body<K extends EventType>(type: K, fields: Partial<BodyOf<K>> = {}): RaftEventBody {
  return testBody(type, fields) as RaftEventBody;
}

/** A published event. `at` is 10 × `seq`, so that tests are easy to read. */
export function event<K extends EventType>(seq: number, type: K, fields: Partial<BodyOf<K>> = {}): EventOf<K> {
  return stamped(body(type, fields), seq) as unknown as EventOf<K>;
}

/** Returns published events of one run of node `a`. Their sequence numbers start at `firstSeq` and have no gap. */
export function stampedAll(bodies: readonly RaftEventBody[], firstSeq = 1): RaftEvent[] {
  return bodies.map((each, i) => stamped(each, firstSeq + i));
}

export function stamped(each: RaftEventBody, seq: number): RaftEvent {
  return { ...each, seq, runId: "run-1", nodeId: "a", at: 10 * seq, wallTime: 1_700_000_000_000 + seq };
}

/** The events that node `a` emits when it becomes the leader of a term, from its campaign to a valid lease. */
export function electedIn(term: Term, noop: LogId = { index: term, term }): RaftEventBody[] {
  return [
    body("TermAdvanced", { term, from: term - 1, to: term }),
    body("ElectionStarted", { term }),
    body("RoleChanged", { term, from: "follower", to: "candidate", reason: "electionTimeout" }),
    body("HardStatePersisted", { term, persistedTerm: term, votedFor: "a" }),
    body("ElectionWon", { term }),
    body("RoleChanged", { term, from: "candidate", to: "leader", reason: "electionWon" }),
    body("NewLeader", { term, leaderId: "a", previousLeaderId: null }),
    body("LeadershipAcquired", { term, noopIndex: noop.index }),
    body("ReplicationStarted", { term, peer: "b", next: noop.index }),
    body("ReplicationStarted", { term, peer: "c", next: noop.index }),
    body("LatestLog", { term, logId: noop, first: noop.index, origin: "noop" }),
    body("CommitAdvanced", { term, from: noop.index - 1, to: noop }),
    body("QuorumAcknowledged", { term }),
    body("LeadershipEstablished", { term, commitIndex: noop.index }),
    body("LeaseChanged", { term, valid: true }),
  ];
}

/** The events that node `a` emits when it stops leading. By default, a higher term is the reason. */
export function deposedIn(term: Term, reason: "higherTerm" | "quorumLost" | "stopped" = "higherTerm"): RaftEventBody[] {
  return [
    body("LeaseChanged", { term, valid: false }),
    body("LeadershipLost", { term, reason }),
    body("RoleChanged", { term, from: "leader", to: "follower", reason: "higherTerm" }),
    body("LeaderLost", { term, previousLeaderId: "a" }),
  ];
}
