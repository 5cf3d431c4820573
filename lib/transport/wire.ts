import {
  type ForwardErrorCode,
  type ForwardReply,
  type ForwardRequest,
  isTraceparent,
  type PeerMessage,
} from "../base/ports.js";
import type { MsgpackRules, WirePacker } from "../codec/index.js";
import { decodeConfiguration, encodeConfiguration, MAX_CONFIGURATION_BYTES } from "../core/configuration.js";
import {
  EMPTY_PAYLOAD,
  type Entry,
  type EntryKind,
  isValidId,
  type LogId,
  type LogIndex,
  type NodeId,
} from "../core/entry.js";
import type { InstallSnapshot, MessageHeader } from "../core/messages.js";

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

/** Messages that carry commands or other data of any length. */
type VariableMessage = Extract<PeerMessage, { type: "append" | "installSnapshot" | "forwardRequest" | "forwardReply" }>;
/** "Fixed" messages consist only of numbers and booleans. */
type FixedMessage = Exclude<PeerMessage, VariableMessage>;

type FieldType<T> = T extends number ? "uint" : T extends boolean ? "boolean" : "logId";
type FieldTypes<T> = { readonly [Name in keyof T]: FieldType<T[Name]> };

/**
 * The fields of each fixed message, in the order in which they are sent. A log id is sent as its index and its term. If
 * a follower's disk is full, it adds one more element, `true`, at the end of its `appendReply` and `heartbeatReply`.
 */
const FIXED_FIELDS: {
  readonly [Type in FixedMessage["type"]]: FieldTypes<
    Omit<Extract<FixedMessage, { type: Type }>, "type" | "full" | keyof MessageHeader>
  >;
} = {
  preVoteRequest: { term: "uint", lastLog: "logId" },
  preVoteReply: { term: "uint", granted: "boolean" },
  voteRequest: { term: "uint", lastLog: "logId", transfer: "boolean" },
  voteReply: { term: "uint", granted: "boolean" },
  appendReply: { term: "uint", round: "uint", matched: "uint", willing: "boolean", promiseMs: "uint" },
  appendRejected: { term: "uint", round: "uint", rejected: "uint", hint: "logId" },
  heartbeat: { term: "uint", round: "uint", commit: "uint" },
  heartbeatReply: { term: "uint", round: "uint", willing: "boolean", promiseMs: "uint" },
  installSnapshotReply: {
    term: "uint",
    round: "uint",
    last: "logId",
    attempt: "uint",
    received: "uint",
    gap: "boolean",
    installed: "boolean",
    matched: "uint",
  },
  timeoutNow: { term: "uint" },
  introduction: { term: "uint", wantsReply: "boolean", founders: "uint", removedAt: "logId" },
};

const FIXED_FIELD_LISTS = new Map(Object.entries(FIXED_FIELDS).map(([type, fields]) => [type, Object.entries(fields)]));

/** A value from one of these lists is sent as its position in the list. So new values must be added at the end. */
const ENTRY_KINDS: readonly EntryKind[] = Object.freeze(["command", "noop", "configuration"]);
const FORWARD_OPERATIONS: readonly ForwardRequest["operation"][] = Object.freeze(["propose", "readIndex", "admin"]);
const FORWARD_ERROR_CODES: readonly ForwardErrorCode[] = Object.freeze([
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
const MAX_ENTRIES = 1 << 20;
const MAX_ERROR_TEXT_LENGTH = 1024;

/** The most bytes that the encoding adds to a single command, in an append or in a `forwardRequest`. */
export const MAX_PAYLOAD_OVERHEAD_BYTES = 128;

/** An entry takes four elements: index, term, kind, payload. */
const ENTRY_FIELDS = 4;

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

function isFixed(message: PeerMessage): message is FixedMessage {
  return FIXED_FIELD_LISTS.has(message.type);
}

/**
 * Encodes messages. An encoded message is a list of buffers, its "parts". Long data (entries, a chunk of a snapshot, a
 * payload) is always the last element of a message, and gets a part of its own. This avoids copying it into the buffer
 * of `packer`, the MessagePack encoder.
 */
export class WireEncoder {
  readonly #encodedEntries = new Map<readonly Entry[], Uint8Array>();

  /** @param reservedBytes number of unused bytes at the start of every message, for the header of a frame */
  constructor(
    private readonly packer: WirePacker,
    private readonly reservedBytes: number,
  ) {}

  /**
   * Returns the parts of a message in order. The caller may change only the first part, because the later parts may be
   * shared with other messages.
   */
  encode(message: PeerMessage): Uint8Array[] {
    if (isFixed(message)) return [this.#pack(fixedElements(message))];
    switch (message.type) {
      case "append": {
        const { term, round, previous, commit } = message;
        return [
          this.#packHead([...headOf(message), term, round, previous.index, previous.term, commit]),
          this.#encodeEntries(message.entries),
        ];
      }
      case "installSnapshot": {
        const { term, round, snapshot, attempt, offset, checksum, done, data } = message;
        const { last, configurationIndex, bytes } = snapshot;
        const configuration = encodeConfiguration(snapshot.configuration);
        const meta = [last.index, last.term, configurationIndex, bytes, configuration];
        const head = [...headOf(message), term, round, ...meta, attempt, offset, checksum, done];
        return [this.#packHead(head), bytesHeader(data.length), data];
      }
      case "forwardRequest": {
        const { id, operation, payload } = message;
        const timeoutMs = Math.min(Math.ceil(message.timeoutMs), Number.MAX_SAFE_INTEGER);
        const head = [...headOf(message), id, FORWARD_OPERATIONS.indexOf(operation), timeoutMs];
        if (message.traceparent !== undefined) head.push(message.traceparent);
        return [this.#packHead(head), bytesHeader(payload.length), payload];
      }
      case "forwardReply":
        return this.#forwardReply(message);
      default:
        return message satisfies never;
    }
  }

  /** Clears the cache of `#encodeEntries`. Call this once all messages of a turn of the node have been encoded. */
  endTurn(): void {
    if (this.#encodedEntries.size > 0) this.#encodedEntries.clear();
  }

  #forwardReply(reply: ForwardReply): Uint8Array[] {
    const { id, outcome } = reply;
    if (outcome.ok) {
      const { index, term, value } = outcome;
      return [this.#packHead([...headOf(reply), id, true, index, term]), bytesHeader(value.length), value];
    }
    const { code, message, leaderId } = outcome;
    const text = message.slice(0, MAX_ERROR_TEXT_LENGTH);
    return [this.#pack([...headOf(reply), id, false, FORWARD_ERROR_CODES.indexOf(code), text, leaderId])];
  }

  #pack(elements: unknown[]): Uint8Array {
    return this.packer.pack(elements, this.reservedBytes);
  }

  /**
   * Packs all elements of an array except the last, which the caller adds as a separate part. MessagePack stores the
   * length of a short array (up to 15 elements) in the first byte. This method adds one to that length, to count the
   * element that follows separately.
   */
  #packHead(elements: unknown[]): Uint8Array {
    const packed = this.#pack(elements);
    packed[this.reservedBytes] = 0x90 + elements.length + 1;
    return packed;
  }

  /**
   * In one turn, the leader often sends the same array of entries to several followers. The cache ensures that such an
   * array is encoded only once.
   */
  #encodeEntries(entries: readonly Entry[]): Uint8Array {
    let encoded = this.#encodedEntries.get(entries);
    if (encoded === undefined) {
      encoded = encodeEntries(entries);
      this.#encodedEntries.set(entries, encoded);
    }
    return encoded;
  }
}

/** The first elements of every message. */
function headOf({ type, history = 0, incarnation = 0 }: PeerMessage): unknown[] {
  return [WIRE_KIND[type], history, incarnation];
}

function fixedElements(message: FixedMessage): unknown[] {
  const elements = headOf(message);
  const values = message as unknown as Readonly<Record<string, number | boolean | LogId>>;
  for (const [name] of FIXED_FIELD_LISTS.get(message.type) ?? []) {
    const value = values[name];
    if (typeof value === "object") elements.push(value.index, value.term);
    else elements.push(value);
  }
  if ("full" in message) elements.push(true);
  return elements;
}

/**
 * Encodes all entries as one flat array. Bypasses the packer and writes into a buffer of the exact size, so that each
 * payload is copied only once and the packer's buffer stays small.
 */
function encodeEntries(entries: readonly Entry[]): Uint8Array {
  let size = 5;
  for (const { index, term, payload } of entries) {
    size += uintBytes(index) + uintBytes(term) + 1 + bytesHeaderBytes(payload.length) + payload.length;
  }
  const block = Buffer.allocUnsafe(size);
  let at = writeHeader(block, 0, 0xdd, entries.length * ENTRY_FIELDS);
  for (const { index, term, kind, payload } of entries) {
    at = writeUint(block, at, index);
    at = writeUint(block, at, term);
    block[at] = ENTRY_KINDS.indexOf(kind);
    at = writeBytesHeader(block, at + 1, payload.length);
    block.set(payload, at);
    at += payload.length;
  }
  return block;
}

function bytesHeader(length: number): Uint8Array {
  const header = new Uint8Array(bytesHeaderBytes(length));
  writeBytesHeader(header, 0, length);
  return header;
}

function bytesHeaderBytes(length: number): number {
  return length < 0x100 ? 2 : 5;
}

function writeBytesHeader(target: Uint8Array, at: number, length: number): number {
  if (length >= 0x100) return writeHeader(target, at, 0xc6, length);
  target[at] = 0xc4;
  target[at + 1] = length;
  return at + 2;
}

function uintBytes(value: number): number {
  return value < 0x80 ? 1 : value <= 0xffffffff ? 5 : 9;
}

function writeUint(target: Buffer, at: number, value: number): number {
  if (value <= 0xffffffff) {
    if (value >= 0x80) return writeHeader(target, at, 0xce, value);
    target[at] = value;
    return at + 1;
  }
  target[at] = 0xcb; // a double, because a 64-bit integer would be decoded as a bigint
  return target.writeDoubleBE(value, at + 1);
}

function writeHeader(target: Uint8Array, at: number, token: number, length: number): number {
  target[at] = token;
  target[at + 1] = length >>> 24;
  target[at + 2] = length >>> 16;
  target[at + 3] = length >>> 8;
  target[at + 4] = length;
  return at + 5;
}

/** Limits for the decoder. The depth is 2 because a message is an array that may contain an array of entries. */
const RULES: MsgpackRules = { maxDepth: 2, maxValues: ENTRY_FIELDS * MAX_ENTRIES + 32, allowRich: false };

const TYPES: ReadonlyMap<unknown, PeerMessage["type"]> = new Map(
  Object.entries(WIRE_KIND).map(([type, kind]) => [kind, type as PeerMessage["type"]]),
);

/**
 * Decodes a message and checks the type and the range of every field. Whether the values make sense in Raft is checked
 * later, by the core.
 *
 * @param isOwned true if the caller will never reuse `bytes`. Payloads in the message are then views of `bytes`. If
 * false, the payloads are copies.
 * @throws {Error} that says what is wrong
 */
export function decodeMessage(packer: WirePacker, bytes: Uint8Array, isOwned: boolean): PeerMessage {
  // The second byte is the kind. Fixed messages contain no byte arrays, so they need no copy.
  const keepsBytes = !FIXED_FIELD_LISTS.has(TYPES.get(bytes[1]) ?? "");
  const elements = packer.unpack(keepsBytes && !isOwned ? new Uint8Array(bytes) : bytes, RULES);
  if (!Array.isArray(elements)) throw new Error("message is not an array");
  const [kind, ...fields] = elements as unknown[];
  const type = TYPES.get(kind);
  if (type === undefined) throw new Error("message is of an unknown kind");
  const reader = new FieldReader(type, fields);
  const history = reader.uint("history");
  const incarnation = reader.uint("incarnation");
  const message = readMessage(type, reader);
  reader.end();
  return incarnation === 0 && history === 0 ? message : Object.assign(message, { history, incarnation });
}

function readMessage(type: PeerMessage["type"], fields: FieldReader): PeerMessage {
  switch (type) {
    case "append": {
      const term = fields.uint("term");
      const round = fields.uint("round");
      const previous = fields.logId("previous");
      const commit = fields.uint("commit");
      return { type, term, round, previous, commit, entries: readEntries(fields.array("entries"), previous.index + 1) };
    }
    case "installSnapshot":
      return readSnapshot(fields);
    case "forwardRequest": {
      const id = fields.uint("id");
      const operation = fields.oneOf("operation", FORWARD_OPERATIONS);
      const timeoutMs = fields.uint("timeoutMs");
      const traceparent = operation === "propose" ? fields.optional(isTraceparent) : null;
      const request = { type, id, operation, timeoutMs, payload: fields.bytes("payload") };
      return traceparent === null ? request : { ...request, traceparent };
    }
    case "forwardReply":
      return readForwardReply(fields);
    default: {
      const message: Record<string, unknown> = { type };
      for (const [name, fieldType] of FIXED_FIELD_LISTS.get(type) ?? []) message[name] = fields[fieldType](name);
      if ((type === "appendReply" || type === "heartbeatReply") && fields.flag()) message["full"] = true;
      return message as unknown as PeerMessage; // it has the fields that `FIXED_FIELDS` lists for its type
    }
  }
}

function readEntries(values: readonly unknown[], first: LogIndex): Entry[] {
  if (values.length % ENTRY_FIELDS !== 0)
    throw new Error(`append.entries has ${values.length} elements; expected ${ENTRY_FIELDS} for each entry`);
  const entries: Entry[] = new Array<Entry>(values.length / ENTRY_FIELDS);
  for (let place = 0, at = 0; place < entries.length; place += 1, at += ENTRY_FIELDS) {
    const index = first + place;
    const term = values[at + 1];
    const kind = ENTRY_KINDS[values[at + 2] as number]; // undefined unless the value is a position in the list
    const payload = values[at + 3];
    if (values[at] !== index || !Number.isSafeInteger(index)) throw new Error("append.entries are not consecutive");
    if (typeof term !== "number" || !Number.isSafeInteger(term) || term < 0)
      throw new Error("append.entries: term is not a whole number ≥ 0");
    if (typeof values[at + 2] !== "number" || kind === undefined) throw new Error("append.entries: unknown kind");
    if (!(payload instanceof Uint8Array)) throw new Error("append.entries: payload is not bytes");
    entries[place] = { index, term: term + 0, kind, payload: payload.length === 0 ? EMPTY_PAYLOAD : payload };
  }
  return entries;
}

function readSnapshot(fields: FieldReader): InstallSnapshot {
  const term = fields.uint("term");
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

function readForwardReply(fields: FieldReader): ForwardReply {
  const type = "forwardReply";
  const id = fields.uint("id");
  if (fields.boolean("ok")) {
    const [index, term] = [fields.uint("index"), fields.uint("term")];
    return { type, id, outcome: { ok: true, index, term, value: fields.bytes("value") } };
  }
  const code = fields.oneOf("code", FORWARD_ERROR_CODES);
  const message = fields.text("message", MAX_ERROR_TEXT_LENGTH);
  return { type, id, outcome: { ok: false, code, message, leaderId: fields.idOrNull("leaderId") } };
}

/** Reads the fields of a message in order. Each method throws an `Error` if the next field is missing or invalid. */
class FieldReader {
  #at = 0;

  constructor(
    private readonly type: string,
    private readonly values: readonly unknown[],
  ) {}

  /** Reads a safe integer ≥ 0. */
  uint(field: string): number {
    const value = this.#next();
    if (typeof value !== "number" || !Number.isSafeInteger(value) || value < 0)
      throw this.#bad(field, "a whole number ≥ 0");
    return value + 0; // −0 becomes 0
  }

  uint32(field: string): number {
    const value = this.uint(field);
    if (value > 0xffffffff) throw this.#bad(field, "below 2^32");
    return value;
  }

  boolean(field: string): boolean {
    const value = this.#next();
    if (typeof value !== "boolean") throw this.#bad(field, "true or false");
    return value;
  }

  /** Reads an optional `true`. */
  flag(): boolean {
    return this.values[this.#at] === true && this.#next() === true;
  }

  bytes(field: string): Uint8Array {
    const value = this.#next();
    if (!(value instanceof Uint8Array)) throw this.#bad(field, "bytes");
    return value;
  }

  text(field: string, maxLength: number): string {
    const value = this.#next();
    if (typeof value !== "string" || value.length > maxLength)
      throw this.#bad(field, `a text of at most ${maxLength} characters`);
    return value;
  }

  /** Reads a value from `list` that was sent as its position in the list. */
  oneOf<T>(field: string, list: readonly T[]): T {
    const value = list[this.uint(field)];
    if (value === undefined) throw this.#bad(field, `below ${list.length}`);
    return value;
  }

  array(field: string): readonly unknown[] {
    const value = this.#next();
    if (!Array.isArray(value)) throw this.#bad(field, "an array");
    return value as readonly unknown[];
  }

  logId(field: string): LogId {
    return { index: this.uint(`${field}.index`), term: this.uint(`${field}.term`) };
  }

  idOrNull(field: string): NodeId | null {
    const value = this.#next();
    if (value === null) return null;
    if (typeof value !== "string" || !isValidId(value)) throw this.#bad(field, "a node id or null");
    return value;
  }

  /** Reads the next field only if it passes the test. Otherwise returns null. */
  optional<T>(isPresent: (value: unknown) => value is T): T | null {
    return isPresent(this.values[this.#at]) ? (this.#next() as T) : null;
  }

  /** @throws {Error} when there are more fields */
  end(): void {
    if (this.#at !== this.values.length)
      throw new Error(`${this.type} has ${this.values.length} values; expected ${this.#at}`);
  }

  #next(): unknown {
    if (this.#at >= this.values.length) throw new Error(`${this.type} has only ${this.values.length} values`);
    const value = this.values[this.#at];
    this.#at += 1;
    return value;
  }

  #bad(field: string, expected: string): Error {
    return new Error(`${this.type}.${field} is not ${expected}`);
  }
}
