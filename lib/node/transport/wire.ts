import type { ForwardErrorCode, ForwardRequest, PeerMessage } from "../../base/ports.js";
import type { EntryKind } from "../../core/entry.js";

/**
 * The format of messages between nodes, for every transport that sends bytes. A message is one MessagePack array, which
 * contains the kind of the message and then its fields. Examples:
 *
 * ```
 * heartbeat        [8, …, term, round, commit]
 * append           [5, …, term, round, previous.index, previous.term, commit, [index, term, kind, payload, index, …]]
 * installSnapshot  [10, …, term, round, last.index, last.term, configurationIndex, bytes, configuration,
 *                   attempt, offset, checksum, done, data]
 * forwardRequest   [12, …, id, operation, timeoutMs, payload]; if it is traced, a traceparent precedes the payload
 * forwardReply     [13, …, id, true, index, term, value] or [13, …, id, false, code, message, leaderId]
 * ```
 *
 * The `…` after the kind stands for two numbers that every message has (`MessageHeader`): `history` identifies the
 * cluster, and `incarnation` identifies the sender's stored data.
 *
 * wire-decoder.ts shows the fields of every kind. A log id is sent as its index and its term. If a follower's disk is
 * full, it adds one more element, `true`, at the end of its `appendReply` and `heartbeatReply`.
 *
 * The numbers below encode the kinds, and are part of the protocol. Never change or reuse them.
 */
export const WIRE_KIND = Object.freeze({
  preVoteRequest: 1,
  preVoteReply: 2,
  voteRequest: 3,
  voteReply: 4,
  append: 5,
  appendReply: 6,
  appendRejected: 7,
  heartbeat: 8,
  heartbeatReply: 9,
  installSnapshot: 10,
  installSnapshotReply: 11,
  forwardRequest: 12,
  forwardReply: 13,
  timeoutNow: 14,
  introduction: 15,
}) satisfies Record<PeerMessage["type"], number>;

/** A value from one of these lists is sent as its position in the list. So new values must be added at the end. */
export const ENTRY_KINDS: readonly EntryKind[] = Object.freeze(["command", "noop", "configuration"]);
export const FORWARD_OPERATIONS: readonly ForwardRequest["operation"][] = Object.freeze([
  "propose",
  "readIndex",
  "admin",
]);
export const FORWARD_ERROR_CODES: readonly ForwardErrorCode[] = Object.freeze([
  "notLeader",
  "indeterminate",
  "rejected",
  "overloaded",
  "timeout",
  "stopped",
  "tooLarge",
  "storageFull",
]);

/** Upper limits on the contents of one message. */
export const MAX_ENTRIES = 1 << 20;
export const MAX_ERROR_TEXT_LENGTH = 1024;

/** The most bytes that the encoding adds to a single command, in an append or in a `forwardRequest`. */
export const MAX_PAYLOAD_OVERHEAD_BYTES = 128;

/** An entry takes four elements: index, term, kind, payload. */
export const ENTRY_FIELDS = 4;

/**
 * True if a message must not wait behind bulk data. Heartbeats, votes and acknowledgements are urgent. Two cases are
 * less obvious:
 *
 * - An append is never urgent, even without entries. The leader sends an empty append to ask if the earlier appends
 *   have arrived, so the empty append must not overtake them.
 * - A `forwardReply` is urgent. It tells a follower the log index of a command that the follower has forwarded. The
 *   follower needs this index before it applies the command, so later appends and heartbeats must not overtake the
 *   reply.
 */
export function isUrgent({ type }: PeerMessage): boolean {
  return type !== "append" && type !== "installSnapshot" && type !== "forwardRequest";
}
