/** What a node does with a command of a newer rxraft. `core/versions.ts` keeps such commands out of the log. */
import type { LogIndex } from "../core/entry.js";
import { FORMAT } from "../core/versions.js";
import { EncodingError, OutdatedError } from "./errors.js";
import type { Codec } from "./ports.js";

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
    if (!(error instanceof EncodingError && error.cause instanceof OutdatedError)) throw error;
    throw new OutdatedError(error.cause.version, error.cause.neededVersion, index, `entry ${index}`);
  }
}
