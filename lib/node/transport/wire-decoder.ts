import { type ForwardReply, type ForwardRequest, isTraceparent, type PeerMessage } from "../../base/ports.js";
import { decodeConfiguration, MAX_CONFIGURATION_BYTES } from "../../core/configuration.js";
import { Entries, withEntries } from "../../core/entries.js";
import type { EntryKind, LogIndex } from "../../core/entry.js";
import type { InstallSnapshot } from "../../core/messages.js";
import { Run } from "../../core/run.js";
import { FieldReader } from "./wire-fields.js";
import {
  ENTRY_FIELDS,
  ENTRY_KINDS,
  FORWARD_ERROR_CODES,
  FORWARD_OPERATIONS,
  MAX_ENTRIES,
  MAX_ERROR_TEXT_LENGTH,
  WIRE_KIND,
} from "./wire.js";

const TYPES = new Map(Object.entries<number>(WIRE_KIND).map(([type, kind]) => [kind, type as PeerMessage["type"]]));

/**
 * Decodes a message (see wire.ts), and checks the type and the range of every field. Whether the values make sense in
 * Raft is checked later, by the core.
 *
 * @param isOwned true if payloads in the message may be views of `bytes`. If false, they are copies.
 * @throws {Error} that says what is wrong
 */
export function decodeMessage(bytes: Uint8Array, isOwned: boolean): PeerMessage {
  const kind = bytes[1];
  const hasNoData = kind === WIRE_KIND.appendReply || kind === WIRE_KIND.heartbeat || kind === WIRE_KIND.heartbeatReply;
  const fields = new FieldReader(isOwned || hasNoData ? bytes : new Uint8Array(bytes));
  const type = fields.hasMore ? TYPES.get(fields.uint("kind")) : undefined;
  if (type === undefined) throw new Error("message is of an unknown kind");
  fields.type = type;
  const history = fields.uint("history");
  const incarnation = fields.uint("incarnation");
  const message: { history?: number; incarnation?: number } = readMessage(type, fields);
  fields.end();
  if (incarnation !== 0 || history !== 0) {
    message.history = history;
    message.incarnation = incarnation;
  }
  return message as PeerMessage;
}

/** The fields of each object literal are read in their order. */
function readMessage(type: PeerMessage["type"], fields: FieldReader): PeerMessage {
  if (type === "forwardRequest") return readForwardRequest(fields);
  if (type === "forwardReply") return readForwardReply(fields);
  const term = fields.uint("term");
  switch (type) {
    case "append": {
      const round = fields.uint("round");
      const previous = fields.logId("previous");
      const commit = fields.uint("commit");
      return withEntries({ type, term, round, previous, commit }, readEntries(fields, previous.index + 1));
    }
    case "appendReply": {
      const round = fields.uint("round");
      const matched = fields.uint("matched");
      const willing = fields.boolean("willing");
      const reply = { type, term, round, matched, willing, promiseMs: fields.uint("promiseMs") };
      return fields.flag() ? { ...reply, full: true } : reply;
    }
    case "heartbeat":
      return { type, term, round: fields.uint("round"), commit: fields.uint("commit") };
    case "heartbeatReply": {
      const round = fields.uint("round");
      const reply = { type, term, round, willing: fields.boolean("willing"), promiseMs: fields.uint("promiseMs") };
      return fields.flag() ? { ...reply, full: true } : reply;
    }
    case "preVoteRequest":
      return { type, term, lastLog: fields.logId("lastLog") };
    case "voteRequest":
      return { type, term, lastLog: fields.logId("lastLog"), transfer: fields.boolean("transfer") };
    case "preVoteReply":
    case "voteReply":
      return { type, term, granted: fields.boolean("granted") };
    case "appendRejected":
      return { type, term, round: fields.uint("round"), rejected: fields.uint("rejected"), hint: fields.logId("hint") };
    case "installSnapshot":
      return readSnapshot(fields, term);
    case "installSnapshotReply":
      return {
        type,
        term,
        round: fields.uint("round"),
        last: fields.logId("last"),
        attempt: fields.uint("attempt"),
        received: fields.uint("received"),
        gap: fields.boolean("gap"),
        installed: fields.boolean("installed"),
        matched: fields.uint("matched"),
      };
    case "timeoutNow":
      return { type, term };
    case "introduction": {
      const wantsReply = fields.boolean("wantsReply");
      return { type, term, wantsReply, founders: fields.uint("founders"), removedAt: fields.logId("removedAt") };
    }
  }
}

/** The payloads stay where they are: the runs note their places in the message. */
function readEntries(fields: FieldReader, first: LogIndex): Entries {
  const length = fields.array("entries");
  if (length % ENTRY_FIELDS !== 0)
    throw new Error(`append.entries has ${length} elements; expected ${ENTRY_FIELDS} for each entry`);
  if (length > ENTRY_FIELDS * MAX_ENTRIES) throw new Error(`append has more than ${MAX_ENTRIES} entries`);
  const heads: { index: LogIndex; term: number; kind: EntryKind; bounds: number[] }[] = [];
  let head: (typeof heads)[number] | undefined;
  for (let at = 0; at < length / ENTRY_FIELDS; at += 1) {
    const index = fields.uint("entries: index");
    if (index !== first + at) throw new Error("append.entries are not consecutive");
    const term = fields.uint("entries: term");
    const kind = fields.oneOf("entries: kind", ENTRY_KINDS);
    if (head?.term !== term || head.kind !== "command" || kind !== "command")
      heads.push((head = { index, term, kind, bounds: [] }));
    fields.locateBytes("entries: payload", head.bounds);
  }
  return new Entries(
    heads.map(({ index, term, kind, bounds }) => Run.within(index, term, kind, fields.message, bounds)),
  );
}

function readSnapshot(fields: FieldReader, term: number): InstallSnapshot {
  const round = fields.uint("round");
  const last = fields.logId("last");
  const configurationIndex = fields.uint("configurationIndex");
  const bytes = fields.uint("bytes");
  const encoded = fields.bytes("configuration");
  if (encoded.length > MAX_CONFIGURATION_BYTES)
    throw new Error(`installSnapshot.configuration is longer than ${MAX_CONFIGURATION_BYTES} bytes`);
  const snapshot = { last, configuration: decodeConfiguration(encoded), configurationIndex, bytes };
  const attempt = fields.uint("attempt");
  const offset = fields.uint("offset");
  const checksum = fields.uint32("checksum");
  const done = fields.boolean("done");
  const data = fields.bytes("data");
  return { type: "installSnapshot", term, round, snapshot, attempt, offset, data, checksum, done };
}

function readForwardRequest(fields: FieldReader): ForwardRequest {
  const type = "forwardRequest";
  const id = fields.uint("id");
  const operation = fields.oneOf("operation", FORWARD_OPERATIONS);
  const timeoutMs = fields.uint("timeoutMs");
  if (operation !== "propose" || !fields.isAtText)
    return { type, id, operation, timeoutMs, payload: fields.bytes("payload") };
  const traceparent = fields.text("traceparent", MAX_ERROR_TEXT_LENGTH);
  if (!isTraceparent(traceparent)) throw fields.bad("traceparent", "a W3C trace context");
  return { type, id, operation, timeoutMs, payload: fields.bytes("payload"), traceparent };
}

function readForwardReply(fields: FieldReader): ForwardReply {
  const type = "forwardReply";
  const id = fields.uint("id");
  if (fields.boolean("ok")) {
    const index = fields.uint("index");
    return { type, id, outcome: { ok: true, index, term: fields.uint("term"), value: fields.bytes("value") } };
  }
  const code = fields.oneOf("code", FORWARD_ERROR_CODES);
  const message = fields.text("message", MAX_ERROR_TEXT_LENGTH);
  return { type, id, outcome: { ok: false, code, message, leaderId: fields.idOrNull("leaderId") } };
}
