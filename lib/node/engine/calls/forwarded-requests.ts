/** The parts from which `Intake` makes the leader's side of forwarded calls. */
import {
  CommandTooLargeError,
  messageOf,
  NotLeaderError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  StoppedError,
  StorageFullError,
  TimeoutError,
} from "../../../base/errors.js";
import type { ForwardErrorCode, ForwardOutcome } from "../../../base/ports.js";
import type { LogIndex, NodeId, Term } from "../../../core/entry.js";
import { encodeLeftOut } from "./joined-commands.js";
import { NO_CALLERS, Proposal } from "./proposal.js";

/**
 * Commands that another node has forwarded to this leader. The leader replies as soon as they are appended to
 * its log, so a busy state machine on the leader does not delay the caller.
 */
export class RemoteProposal extends Proposal {
  override isRemote = true;
  private readonly offered: number;

  constructor(
    payloads: readonly Uint8Array[],
    startedAt: number,
    timeoutMs: number,
    private readonly reply: (outcome: ForwardOutcome) => void,
  ) {
    super(NO_CALLERS, payloads, startedAt, timeoutMs); // the caller waits on its own node
    this.offered = payloads.length;
  }

  override markAppended(index: LogIndex, term: Term): void {
    this.answer({ ok: true, index, term, value: encodeLeftOut(this.offered - this.count) });
  }

  override reject(error: unknown): void {
    this.answer(refusalOf(error));
  }

  private answer(outcome: ForwardOutcome): void {
    if (this.isDone) return;
    this.finish();
    this.reply(outcome);
  }
}

/** Returns the leader's reply to a forwarded call that failed with `error`. */
export function refusalOf(error: unknown): ForwardOutcome & { ok: false } {
  const leaderId = error instanceof NotLeaderError ? error.leaderId : null;
  return { ok: false, code: codeOf(error), message: detailOf(error), leaderId };
}

/**
 * Returns the `message` of the reply. For some errors this is not the full text, but only `reason` or
 * `maxCommandBytes`. The follower passes that value to the error's constructor in `errorOf`.
 */
function detailOf(error: unknown): string {
  if (error instanceof CommandTooLargeError) return String(error.maxCommandBytes);
  if (error instanceof StorageFullError) return error.reason;
  if (error instanceof ProposalRejectedError || error instanceof ProposalIndeterminateError) return error.reason;
  return messageOf(error);
}

function codeOf(error: unknown): ForwardErrorCode {
  if (error instanceof NotLeaderError) return "notLeader";
  if (error instanceof CommandTooLargeError) return "tooLarge";
  if (error instanceof StorageFullError) return "storageFull";
  if (error instanceof OverloadedError) return "overloaded";
  if (error instanceof TimeoutError) return "timeout";
  if (error instanceof StoppedError) return "stopped";
  if (error instanceof ProposalIndeterminateError) return "indeterminate";
  return "rejected";
}

/** `SeenRequests` remembers at least this many of each peer's latest requests. */
const REMEMBERED = 4096;

/**
 * Detects forwarded requests that a transport delivers twice. Without this check, a command could be in the log twice.
 * Or the core could refuse one copy and commit the other, so that the caller would get an error for a command that took
 * effect. To bound memory use, each peer's request ids are kept in two sets: when `recent` is full, it replaces
 * `older`.
 */
export class SeenRequests {
  private readonly peers = new Map<NodeId, { recent: Set<number>; older: Set<number> }>();

  /** Remembers a request. Returns false if the request was already known. */
  isNew(from: NodeId, id: number): boolean {
    let seen = this.peers.get(from);
    if (seen === undefined) {
      seen = { recent: new Set(), older: new Set() };
      this.peers.set(from, seen);
    }
    if (seen.recent.has(id) || seen.older.has(id)) return false;
    if (seen.recent.size >= REMEMBERED) {
      seen.older = seen.recent;
      seen.recent = new Set();
    }
    seen.recent.add(id);
    return true;
  }
}
