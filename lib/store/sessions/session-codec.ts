import { EncodingError, OutdatedError } from "../../base/errors.js";
import type { Codec } from "../../base/ports.js";
import { boundedEncode, encodeCommand } from "../../codec/index.js";
import { FORMAT } from "../../core/versions.js";
import { isSessionCommand, LIMITS, type SessionCommand } from "./session-command.js";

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
] as const;
const COMMAND_OF_FORMAT_1 = 9;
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

/** The length of the head of a `command`: all that comes before the application's own bytes. */
export const COMMAND_HEAD_BYTES = headBytesOf("command");

/**
 * Creates a codec for session commands from the codec of your own commands. Use it as the node's `commandCodec` if the
 * state machine was created with `withSessions`. You don't need `sessionCodec` if your commands use the default codec,
 * because `msgpackCodec` can encode session commands itself.
 * @param version the `version` option of `withSessions`. If a command has a higher version, `inner.decode` may not know
 * its format, so the codec leaves the field `command` undefined. Default: all commands are decoded.
 */
export function sessionCodec<C>(inner: Codec<C>, version = Infinity): Codec<SessionCommand<C>> {
  return {
    encode: boundedEncode((command, freeBytes, maxBytes) => {
      checkCommand(command);
      const bytes = encodeBody(command, inner, freeBytes + headBytesOf(command.type), maxBytes);
      writeHead(command, freeBytes === 0 ? bytes : bytes.subarray(freeBytes));
      return bytes;
    }),
    decode(bytes) {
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
      if (hasName) command["name"] = new TextDecoder().decode(bytes.subarray(headBytes));
      const isNewer = ((command["version"] as number | undefined) ?? NaN) > version;
      if (hasPayload) command["command"] = isNewer ? undefined : inner.decode(bytes.subarray(headBytes));
      if (!isSessionCommand(command)) throw new EncodingError("a field of this session command is out of range");
      return command as SessionCommand<C>;
    },
  };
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
function encodeBody<C>(command: SessionCommand<C>, inner: Codec<C>, headBytes: number, maxBytes: number): Uint8Array {
  if (command.type === "command" || command.type === "plain")
    return encodeCommand(inner, command.command, maxBytes, headBytes);
  const name = FIELDS[command.type][0] === "slot" && "name" in command ? new TextEncoder().encode(command.name) : [];
  const bytes = new Uint8Array(headBytes + name.length);
  bytes.set(name, headBytes);
  return bytes;
}

/** Writes the type and the numbers of a valid command at the beginning of `bytes`. */
export function writeHead(command: SessionCommand<unknown>, bytes: Uint8Array): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const isUnchecked = "command" in command && command.isUnchecked === true;
  const hasFormat = command.type === "command" && command.format === 1;
  bytes[0] = (hasFormat ? COMMAND_OF_FORMAT_1 : 1 + KINDS.indexOf(command.type)) + (isUnchecked ? UNCHECKED : 0);
  if (command.type !== "command") {
    const numbers = command as unknown as Readonly<Record<string, number>>;
    return FIELDS[command.type].forEach((field, i) => view.setFloat64(1 + 8 * i, numbers[field] ?? NaN));
  }
  // Every action of a store is a `command`. So here and in `readFields`, its fields are spelled out, which is faster.
  view.setFloat64(1, command.wallTime);
  view.setFloat64(9, command.session);
  view.setFloat64(17, command.ackedThrough);
  view.setFloat64(25, command.sequence);
  view.setFloat64(33, command.version ?? NaN);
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

function typeOf(firstByte: number): CommandType {
  if (firstByte === 0) throw notACommand();
  const type = KINDS[(firstByte % UNCHECKED) - 1];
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
