/**
 * What each cluster format has added, and what a node does with a command of a newer one. `core/versions.ts` keeps such
 * commands out of the log. An entry applies by the rules of its own format for ever, so none of these numbers may change.
 *
 * Each file and protocol also has a version of its own, which stands beside its codec:
 * - protocols: node/transport/tcp/greeting.ts, remote/member/protocol.ts;
 * - the data directory and its files: node/storage/file/;
 * - snapshots: store/sessions/table-codec.ts, cli/kv-service/kv-snapshot.ts;
 * - databases: sqlite/file/own-tables.ts, node/engine/databases/mark.ts. A checkpoint and its mark never leave their
 *   node, so they don't wait for the format;
 * - backups and recordings: ops/recovery/backup.ts, ops/dashboard/recording.ts.
 */
import type { LogIndex } from "../core/entry.js";
import { FORMAT } from "../core/versions.js";
import { START_AFRESH } from "./development-advice.js";
import { EncodingError, OutdatedError } from "./errors.js";
import type { Codec } from "./ports.js";

/** The state may contain a `Buffer`. An older action that returns one stays refused. */
export const BUFFER_FORMAT = 1;

/** Locks, idempotency keys, the sessions of remote stores, and expiry by a stopwatch. */
export const COORDINATION_FORMAT = 2;

/** A released claim never returns, and a full table of schedules makes room. */
export const COORDINATION_CLEANUP_FORMAT = 3;
/** Entries other than actions change the state of a store: `initial`, and migrations. */
export const EVOLUTION_FORMAT = 3;
/** A reducer may return objects without a prototype. An older action that returns one stays refused. */
export const PROTOTYPE_FORMAT = 3;
/** Stamps, timers and wills. */
export const TIME_FORMAT = 3;

/** Commands with a `Basis`, which are the entries of `openDatabase`. */
export const BASIS_FORMAT = 4;
/** A `migrate` entry also rewrites the timers. One of `EVOLUTION_FORMAT` never does. */
export const TIMER_EDITS_FORMAT = 4;

/**
 * For `openDatabase`, the name of a table is neither a constraint nor a function, and a migration skips the tables that
 * SQLite creates by itself. To the sessions, it is like `PROTOTYPE_FORMAT`.
 */
export const SCHEMA_RULES_FORMAT = 5;
/** Schedules count their clean stops. */
export const CLEAN_STOP_FORMAT = 5;
/** Pipes, and their journal. */
export const PIPE_FORMAT = 5;

/**
 * A command with an idempotency key names a limit on the bytes of all keys, which replaces the limit on their number.
 * Otherwise, such a command is like one of `PROTOTYPE_FORMAT`.
 */
export const KEY_BYTES_FORMAT = 6;
/** A batch of plain SQL may defer its foreign keys. */
export const DEFERRAL_FORMAT = 6;

/** A `fire` entry parks a reducer's timer whose exception looks like a bug. One of `TIME_FORMAT` drops it. */
export const PARKING_FORMAT = 7;

/**
 * A reducer can't change a `Date` of the state, or add a getter or a symbol key. Its bugs are stored without their text,
 * and park its timers (store/exceptions.ts). A snapshot keeps shared objects shared.
 *
 * Once a command of this format has reached the state machine, these rules hold for all later entries. So only the first
 * commands after the agreement have it. Otherwise, such a command is like one of `KEY_BYTES_FORMAT`.
 */
export const STRICT_FORMAT = 8;
/** A `Buffer` stays one in a command, a result, a timer and the journal of the pipes. */
export const LOGGED_BUFFER_FORMAT = 8;

/** True if the sessions treat a `command` of this format by the rules of format 3. */
export function hasPrototypeRules(format: unknown): boolean {
  return format === PROTOTYPE_FORMAT || format === SCHEMA_RULES_FORMAT || hasKeyBytes(format);
}

/** True if a `command` of this format may name the limit on the bytes of all keys. */
export function hasKeyBytes(format: unknown): boolean {
  return format === KEY_BYTES_FORMAT || format === STRICT_FORMAT;
}

/**
 * Every command of a format above 0 has the field `format`. An unknown command without it is malformed for every build,
 * so all nodes refuse it alike. With the field, a newer node would apply it, so this node must not skip it.
 * @throws {OutdatedError} if the command has a format that this build does not read.
 */
export function checkCommandFormat(command: unknown, index: LogIndex): void {
  if (hasNewerFormat(command)) throw new OutdatedError(FORMAT, command.format, index, `entry ${index}`);
}

export function hasNewerFormat(command: unknown): command is { readonly format: number } {
  const format = (command as { readonly format?: unknown } | null | undefined)?.format;
  return typeof format === "number" && format > FORMAT;
}

/**
 * Decodes the command of a committed entry. A codec of rxraft gives an `OutdatedError` as the cause of its error if the
 * command is of a newer format. The node then stops applying, instead of failing.
 */
export function decodeCommitted<C>(codec: Codec<C>, payload: Uint8Array, index: LogIndex): C {
  try {
    return codec.decode(payload);
  } catch (error) {
    if (!(error instanceof EncodingError)) throw error;
    if (error.cause instanceof OutdatedError)
      throw new OutdatedError(error.cause.version, error.cause.neededVersion, index, `entry ${index}`);
    const message = `${error.message}. Entry ${index} may be from another kind of store, or another codec; run the program that wrote it. ${START_AFRESH}`;
    throw new EncodingError(message, { cause: error });
  }
}
