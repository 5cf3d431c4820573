import { EncodingError, OutdatedError } from "../../base/errors.js";
import {
  CLEAN_STOP_FORMAT,
  COORDINATION_FORMAT,
  PARKING_FORMAT,
  PROTOTYPE_FORMAT,
  STRICT_FORMAT,
  TIMER_EDITS_FORMAT,
} from "../../base/formats.js";
import type { Codec } from "../../base/ports.js";
import { boundedEncode, encodeCommand, isOwnCodec, msgpackCodec, ownCodec } from "../../base/codec/index.js";
import { isStamped } from "../coordination/stamps.js";
import { FORMAT } from "../../core/versions.js";
import type { CommandPattern } from "../../node/engine/calls/migration-hold.js";
import { isCoordinated, isSessionCommand, type LoggedCommand, type SessionCommand } from "./session-command.js";
import { LIMITS } from "./session-limits.js";

/*
 * A session command as bytes, big-endian. The first byte is the type. The other numbers are float64, which is exact for
 * whole numbers up to 2^53. NaN stands for a missing number:
 *
 *   openSession   1  wallTime  sessionTimeoutMs  maxSessions  maxResultsPerSession
 *   command       2  wallTime  session  ackedThrough  sequence  version  command…
 *   keepAlive     3  wallTime  session  ackedThrough
 *   closeSession  4  wallTime  session
 *   plain         5  version  command…
 *   openSchedule  6  slot  name…
 *   startSlot     7  slot  attempt  term  name…
 *   finishSlot    8  slot  name…
 *   command       9  like 2, with `format` 1
 *   any other    10  length u32  all fields but `command`, as MessagePack  command…
 *   command      11  like 2, with `format` 3
 *   any other    12  like 10, for all else that needs format 3
 *   a `Stamp`    13  clusterTime  randomSeed u32  a `command` or `plain` that has no `terms`
 *   migrate      14  like 10, with `format` 4
 *   slots, pipe  15  like 10, with `format` 5
 *   fire         16  like 10, with `format` 7
 *   command      17  like 2, with `format` 8
 *   any other    18  like 10, with `format` 8
 *
 * A build that doesn't know a type stops applying. Type 10 is for the commands of locks and of expiry, and for all with
 * `terms`. The types 1 to 4 add 64 to their first byte if they have `format` 2.
 *
 * A `command` or `plain` with `isUnchecked` (see `Committed`) adds 128 to its first byte. A build that doesn't know the
 * mark can't decode such an entry, so it stops instead of applying the action by other rules.
 */
export const UNCHECKED = 128;
const KINDS = [
  "openSession",
  "command",
  "keepAlive",
  "closeSession",
  "plain",
  "openSchedule",
  "startSlot",
  "finishSlot",
  "command",
  undefined,
  "command",
] as const;
const COMMAND_OF_FORMAT_1 = 9;
const GENERAL = 10;
const COMMAND_OF_FORMAT_3 = 11;
const GENERAL_OF_FORMAT_3 = 12;
const STAMP = 13;
const GENERAL_OF_FORMAT_4 = 14;
const GENERAL_OF_FORMAT_5 = 15;
const GENERAL_OF_FORMAT_7 = 16;
const COMMAND_OF_FORMAT_8 = 17;
const GENERAL_OF_FORMAT_8 = 18;
const GENERAL_KINDS = [
  GENERAL,
  GENERAL_OF_FORMAT_3,
  GENERAL_OF_FORMAT_4,
  GENERAL_OF_FORMAT_5,
  GENERAL_OF_FORMAT_7,
  GENERAL_OF_FORMAT_8,
];
const GENERAL_HEAD_BYTES = 5;
const OF_FORMAT_2 = 64;
const FIELDS = {
  openSession: ["wallTime", ...LIMITS],
  command: ["wallTime", "session", "ackedThrough", "sequence", "version"],
  keepAlive: ["wallTime", "session", "ackedThrough"],
  closeSession: ["wallTime", "session"],
  plain: ["version"],
  openSchedule: ["slot"],
  startSlot: ["slot", "attempt", "term"],
  finishSlot: ["slot"],
} as const;

type CommandType = keyof typeof FIELDS;

/** Encodes a command of the application after so many free bytes. */
type EncodeInner<C> = (command: C, headBytes: number) => Uint8Array;

/** The length of the head of a `command`: all that comes before the application's own bytes. A `Stamp` comes on top. */
export const COMMAND_HEAD_BYTES = headBytesOf("command");
export const STAMP_BYTES = 13;
const STAMPED_HEAD_BYTES = STAMP_BYTES + COMMAND_HEAD_BYTES;

/** How the commands begin that renew locks, wills and sessions. None of them reaches the inner state machine. */
export function renewalPatterns(): CommandPattern[] {
  return [
    ...[0, OF_FORMAT_2].map((mark) => [1 + KINDS.indexOf("keepAlive") + mark]),
    generalPattern(GENERAL, "locks"),
    generalPattern(GENERAL_OF_FORMAT_3, "locks"),
    generalPattern(GENERAL_OF_FORMAT_3, "stay"),
  ];
}

/** Every release writes `type` as the first field. The length of the fields and their number may be any. */
function generalPattern(kind: number, type: string): CommandPattern {
  return [kind, ...new Array<null>(GENERAL_HEAD_BYTES).fill(null), ...msgpackCodec().encode({ type }).subarray(1)];
}

/**
 * Creates a codec for session commands from the codec of your own commands. Use it as the node's `commandCodec` if the
 * state machine was created with `withSessions`. You don't need `sessionCodec` if your commands use the default codec,
 * because `msgpackCodec` can encode session commands itself.
 * @param version the `version` option of `withSessions`. If a command has a higher version, `inner.decode` may not know
 * its format, so the codec leaves the field `command` undefined. Default: all commands are decoded.
 */
export function sessionCodec<C>(inner: Codec<C>, version = Infinity): Codec<SessionCommand<C>> {
  const fieldsCodec = msgpackCodec<Record<string, unknown>>();
  const isCustom = !isOwnCodec(inner);
  const withPayload = (command: Record<string, unknown>, payload: Uint8Array): void => {
    const isNewer = ((command["version"] as number | undefined) ?? NaN) > version;
    command["command"] = isNewer ? undefined : inner.decode(payload);
    if (isCustom) keepActionBytes(command, payload);
  };
  const decodeGeneral = (bytes: Uint8Array): Record<string, unknown> => {
    if (bytes.length < GENERAL_HEAD_BYTES) throw notACommand();
    const end = GENERAL_HEAD_BYTES + new DataView(bytes.buffer, bytes.byteOffset, bytes.length).getUint32(1);
    // The copy of a spread would get a hidden class of its own with its next field.
    const command = Object.assign({}, fieldsCodec.decode(bytes.subarray(GENERAL_HEAD_BYTES, end)));
    if (command["type"] === "command") withPayload(command, bytes.subarray(end));
    else if (end !== bytes.length) throw notACommand();
    return command;
  };
  const decodeFixed = (bytes: Uint8Array): Record<string, unknown> => {
    const first = bytes[0] ?? 0;
    const type = typeOf(first);
    const headBytes = headBytesOf(type);
    const hasPayload = type === "command" || type === "plain";
    const hasName = FIELDS[type][0] === "slot";
    if (bytes.length < headBytes || (!hasPayload && !hasName && bytes.length > headBytes)) throw notACommand();
    if (first > UNCHECKED && !hasPayload) throw notACommand();
    const command = readFields(type, new DataView(bytes.buffer, bytes.byteOffset, headBytes));
    if (first > UNCHECKED) command["isUnchecked"] = true;
    if (first % UNCHECKED === COMMAND_OF_FORMAT_1) command["format"] = 1;
    if (first % UNCHECKED === COMMAND_OF_FORMAT_3) command["format"] = PROTOTYPE_FORMAT;
    if (first % UNCHECKED === COMMAND_OF_FORMAT_8) command["format"] = STRICT_FORMAT;
    if (first % UNCHECKED > OF_FORMAT_2) command["format"] = COORDINATION_FORMAT;
    if (hasName) command["name"] = new TextDecoder().decode(bytes.subarray(headBytes));
    if (hasPayload) withPayload(command, bytes.subarray(headBytes));
    return command;
  };
  const decodeStamped = (bytes: Uint8Array): Record<string, unknown> => {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
    if (bytes[STAMP_BYTES] === COMMAND_OF_FORMAT_3 && bytes.length >= STAMPED_HEAD_BYTES) {
      const action = readStampedAction(view);
      withPayload(action, bytes.subarray(STAMPED_HEAD_BYTES));
      return action;
    }
    const command = decodeFixed(bytes.subarray(STAMP_BYTES));
    command["clusterTime"] = view.getFloat64(1);
    command["randomSeed"] = view.getUint32(9);
    return command;
  };
  return ownCodec({
    encode: boundedEncode((command, freeBytes, maxBytes, keepsBuffers) => {
      checkCommand(command);
      const encodeInner: EncodeInner<C> = (value, headBytes) =>
        encodeCommand(inner, value, maxBytes, headBytes, keepsBuffers);
      if (isGeneral(command)) return encodeGeneral(command, encodeInner, fieldsCodec, freeBytes);
      const bytes = encodeBody(command, encodeInner, freeBytes + stampBytesOf(command) + headBytesOf(command.type));
      writeHead(command, freeBytes === 0 ? bytes : bytes.subarray(freeBytes));
      return bytes;
    }),
    decode(bytes) {
      const first = bytes[0] ?? 0;
      if (GENERAL_KINDS.includes(first)) return decoded(decodeGeneral(bytes));
      return decoded(first === STAMP ? decodeStamped(bytes) : decodeFixed(bytes));
    },
  });
}

/**
 * Lets the journal of the pipes take an action as the log has it. An application's codec need not be able to encode what
 * it has decoded, and an exception would stop every member.
 */
export function keepActionBytes(command: object, bytes: Uint8Array): void {
  Object.defineProperty(command, "actionBytes", { value: bytes });
}

function decoded<C>(command: Record<string, unknown>): SessionCommand<C> {
  if (!isSessionCommand(command)) throw new EncodingError("a field of this session command is out of range");
  return command as SessionCommand<C>;
}

function isGeneral(command: LoggedCommand<unknown>): boolean {
  return !(command.type in FIELDS) || (isCoordinated(command) && "terms" in command);
}

function encodeGeneral<C>(
  logged: LoggedCommand<C>,
  encodeInner: EncodeInner<C>,
  fieldsCodec: Codec<Record<string, unknown>>,
  freeBytes: number,
): Uint8Array {
  const { command, ...others } = logged as LoggedCommand<C> & { readonly command: C };
  const fields = fieldsCodec.encode(others);
  const headBytes = freeBytes + GENERAL_HEAD_BYTES + fields.length;
  const bytes = logged.type === "command" ? encodeInner(command, headBytes) : new Uint8Array(headBytes);
  bytes[freeBytes] = generalKindOf(logged);
  new DataView(bytes.buffer, bytes.byteOffset, bytes.length).setUint32(freeBytes + 1, fields.length);
  bytes.set(fields, freeBytes + GENERAL_HEAD_BYTES);
  return bytes;
}

function generalKindOf(logged: LoggedCommand<unknown>): number {
  if ("format" in logged && logged.format === STRICT_FORMAT) return GENERAL_OF_FORMAT_8;
  if (logged.type === "fire" && logged.format === PARKING_FORMAT) return GENERAL_OF_FORMAT_7;
  if (logged.type === "migrate" && logged.format === TIMER_EDITS_FORMAT) return GENERAL_OF_FORMAT_4;
  if (logged.type === "pipe" || (logged.type === "slots" && logged.format === CLEAN_STOP_FORMAT))
    return GENERAL_OF_FORMAT_5;
  return isCoordinated(logged) && !isStamped(logged) ? GENERAL : GENERAL_OF_FORMAT_3;
}

/**
 * Keeps an invalid command out of the log. `decode` would throw for its entry and so stop every node. A restart would
 * not help, because the entry stays in the log.
 */
export function checkCommand(command: unknown): void {
  if (isSessionCommand(command)) return;
  throw new EncodingError(
    "the value is not a valid session command; pass an action to store.dispatch(), or a command to a session's propose()",
  );
}

/** Returns `headBytes` free bytes, followed by what comes after the numbers of the command. */
function encodeBody<C>(command: SessionCommand<C>, encodeInner: EncodeInner<C>, headBytes: number): Uint8Array {
  if (command.type === "command" || command.type === "plain") return encodeInner(command.command, headBytes);
  const name = FIELDS[command.type][0] === "slot" && "name" in command ? new TextEncoder().encode(command.name) : [];
  const bytes = new Uint8Array(headBytes + name.length);
  bytes.set(name, headBytes);
  return bytes;
}

/** Writes the type and the numbers of a valid command at the beginning of `bytes`. */
export function writeHead(command: SessionCommand<unknown>, bytes: Uint8Array): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const at = stampBytesOf(command);
  if (at > 0 && isStamped(command)) {
    bytes[0] = STAMP;
    view.setFloat64(1, command.clusterTime);
    view.setUint32(9, command.randomSeed);
  }
  const isUnchecked = "command" in command && command.isUnchecked === true;
  bytes[at] = kindOf(command) + (isUnchecked ? UNCHECKED : 0);
  if (command.type !== "command") {
    const numbers = command as unknown as Readonly<Record<string, number>>;
    return FIELDS[command.type].forEach((field, i) => view.setFloat64(at + 1 + 8 * i, numbers[field] ?? NaN));
  }
  // Every action of a store is a `command`. So here and in `readFields`, its fields are spelled out, which is faster.
  view.setFloat64(at + 1, command.wallTime);
  view.setFloat64(at + 9, command.session);
  view.setFloat64(at + 17, command.ackedThrough);
  view.setFloat64(at + 25, command.sequence);
  view.setFloat64(at + 33, command.version ?? NaN);
}

function stampBytesOf(command: SessionCommand<unknown>): number {
  return isStamped(command) && "command" in command ? STAMP_BYTES : 0;
}

function kindOf(command: SessionCommand<unknown>): number {
  const kind = 1 + KINDS.indexOf(command.type);
  if (!("wallTime" in command)) return kind;
  if (command.format === COORDINATION_FORMAT) return kind + OF_FORMAT_2;
  if (command.format === PROTOTYPE_FORMAT && command.type === "command") return COMMAND_OF_FORMAT_3;
  if (command.format === STRICT_FORMAT && command.type === "command") return COMMAND_OF_FORMAT_8;
  return command.format === 1 && command.type === "command" ? COMMAND_OF_FORMAT_1 : kind;
}

function readFields(type: CommandType, view: DataView): Record<string, unknown> {
  if (type === "command") {
    const command: Record<string, unknown> = {
      type,
      session: view.getFloat64(9),
      sequence: view.getFloat64(25),
      ackedThrough: view.getFloat64(17),
      wallTime: view.getFloat64(1),
      command: undefined,
    };
    if (!Number.isNaN(view.getFloat64(33))) command["version"] = view.getFloat64(33);
    return command;
  }
  const command: Record<string, unknown> = { type };
  FIELDS[type].forEach((field, i) => {
    const value = view.getFloat64(1 + 8 * i);
    if (!Number.isNaN(value)) command[field] = value;
  });
  return command;
}

/** Every action of a store with a context has this form. One literal is faster than adding the fields of the stamp. */
function readStampedAction(view: DataView): Record<string, unknown> {
  const command: Record<string, unknown> = {
    type: "command",
    session: view.getFloat64(STAMP_BYTES + 9),
    sequence: view.getFloat64(STAMP_BYTES + 25),
    ackedThrough: view.getFloat64(STAMP_BYTES + 17),
    wallTime: view.getFloat64(STAMP_BYTES + 1),
    command: undefined,
    format: PROTOTYPE_FORMAT,
    clusterTime: view.getFloat64(1),
    randomSeed: view.getUint32(9),
  };
  const version = view.getFloat64(STAMP_BYTES + 33);
  if (!Number.isNaN(version)) command["version"] = version;
  return command;
}

function typeOf(firstByte: number): CommandType {
  if (firstByte === 0) throw notACommand();
  const kind = firstByte % UNCHECKED;
  if (kind === COMMAND_OF_FORMAT_8) return "command";
  const type = KINDS[(kind > OF_FORMAT_2 && kind <= OF_FORMAT_2 + 4 ? kind - OF_FORMAT_2 : kind) - 1];
  if (type !== undefined) return type;
  const cause = new OutdatedError(FORMAT, FORMAT + 1, null, "the command");
  throw new EncodingError("the bytes are not a session command that this rxraft knows", { cause });
}

function headBytesOf(type: CommandType): number {
  return 1 + 8 * FIELDS[type].length;
}

function notACommand(): EncodingError {
  return new EncodingError("the bytes are not a session command");
}
