import { CONSISTENCIES } from "../../base/call.js";
import type { LogId } from "../../core/entry.js";
import type { RaftEventBody } from "../../core/events.js";
import type { BatchReader, BatchWriter } from "./frames.js";

/**
 * The kinds of event that calls and heartbeats cause cross the threads as a few numbers. All others cross as JSON.
 * Each kind is spelled out, because a table of fields took a tenth of the time of the application's thread.
 */
const TAG = {
  LatestLog: 0,
  EntriesPersisted: 1,
  CommitAdvanced: 2,
  EntriesApplied: 3,
  ReplicationProgressed: 4,
  PeerContacted: 5,
  QuorumAcknowledged: 6,
  ProposalsAccepted: 7,
  ProposalForwarded: 8,
  ProposalsCommitted: 9,
  ReadServed: 10,
  json: 255,
} as const;

const ORIGINS = ["proposal", "leader", "noop", "membership"] as const;
const OUTCOMES = ["accepted", "refused", "unanswered"] as const;

/** True for the events of plain replication, which tell of no change in the cluster. */
export function isRoutine({ type }: RaftEventBody): boolean {
  return type in TAG;
}

export function packEvent(out: BatchWriter, event: RaftEventBody): void {
  switch (event.type) {
    case "LatestLog":
      head(out, TAG.LatestLog, event.term, event.logId.index, event.logId.term);
      out.number(event.first);
      out.number(event.count);
      out.number(event.bytes);
      out.number(event.checksum);
      return out.byte(ORIGINS.indexOf(event.origin));
    case "EntriesPersisted":
      head(out, TAG.EntriesPersisted, event.term, event.through.index, event.through.term);
      return out.number(event.ioMs);
    case "CommitAdvanced":
      head(out, TAG.CommitAdvanced, event.term, event.from, event.to.index);
      return out.number(event.to.term);
    case "EntriesApplied":
      head(out, TAG.EntriesApplied, event.term, event.from, event.to.index);
      out.number(event.to.term);
      return out.number(event.applyMs);
    case "ReplicationProgressed":
      head(out, TAG.ReplicationProgressed, event.term, event.matched, event.next);
      out.number(event.inFlight);
      return out.name(event.peer);
    case "PeerContacted":
      head(out, TAG.PeerContacted, event.term, Number(event.rttMs !== null), event.rttMs ?? 0);
      return out.name(event.peer);
    case "QuorumAcknowledged":
      return head(out, TAG.QuorumAcknowledged, event.term, event.round, event.since);
    case "ProposalsAccepted":
      return head(out, TAG.ProposalsAccepted, event.term, event.count, event.first);
    case "ProposalForwarded":
      head(out, TAG.ProposalForwarded, event.term, OUTCOMES.indexOf(event.outcome), event.ms);
      return out.name(event.to);
    case "ProposalsCommitted":
      return head(out, TAG.ProposalsCommitted, event.term, event.count, event.commitMs);
    case "ReadServed":
      return head(out, TAG.ReadServed, event.term, CONSISTENCIES.indexOf(event.mode), event.count);
    default:
      out.byte(TAG.json);
      return out.text(JSON.stringify(event));
  }
}

/** Every packed event begins with its term and two numbers. */
function head(out: BatchWriter, tag: number, term: number, a: number, b: number): void {
  out.byte(tag);
  out.number(term);
  out.number(a);
  out.number(b);
}

export function unpackEvent(from: BatchReader): RaftEventBody {
  const tag = from.byte();
  if (tag === TAG.json) return JSON.parse(from.text()) as RaftEventBody;
  const term = from.number();
  const a = from.number();
  const b = from.number();
  switch (tag) {
    case TAG.LatestLog:
      return {
        type: "LatestLog",
        term,
        logId: logId(a, b),
        first: from.number(),
        count: from.number(),
        bytes: from.number(),
        checksum: from.number(),
        origin: oneOf(ORIGINS, from.byte()),
      };
    case TAG.EntriesPersisted:
      return { type: "EntriesPersisted", term, through: logId(a, b), ioMs: from.number() };
    case TAG.CommitAdvanced:
      return { type: "CommitAdvanced", term, from: a, to: logId(b, from.number()) };
    case TAG.EntriesApplied:
      return { type: "EntriesApplied", term, from: a, to: logId(b, from.number()), applyMs: from.number() };
    case TAG.ReplicationProgressed: {
      const inFlight = from.number();
      return { type: "ReplicationProgressed", term, peer: from.name(), matched: a, next: b, inFlight };
    }
    case TAG.PeerContacted:
      return { type: "PeerContacted", term, peer: from.name(), rttMs: a === 1 ? b : null };
    case TAG.QuorumAcknowledged:
      return { type: "QuorumAcknowledged", term, round: a, since: b };
    case TAG.ProposalsAccepted:
      return { type: "ProposalsAccepted", term, count: a, first: b };
    case TAG.ProposalForwarded:
      return { type: "ProposalForwarded", term, to: from.name(), outcome: oneOf(OUTCOMES, a), ms: b };
    case TAG.ProposalsCommitted:
      return { type: "ProposalsCommitted", term, count: a, commitMs: b };
    case TAG.ReadServed:
      return { type: "ReadServed", term, mode: oneOf(CONSISTENCIES, a), count: b };
    default:
      throw new Error(`a frame holds an event of the unknown kind ${tag}`);
  }
}

function logId(index: number, term: number): LogId {
  return { index, term };
}

function oneOf<T>(values: readonly T[], place: number): T {
  return values[place] as T;
}
