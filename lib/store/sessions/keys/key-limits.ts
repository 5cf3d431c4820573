/** The limits on idempotency keys, and how they get into the log and into errors. */
import { isCount } from "../../../base/fields.js";
import { hasKeyBytes, KEY_BYTES_FORMAT } from "../../../base/formats.js";
import { describeBytes } from "../../../events/words.js";
import type { Capacity } from "../../coordination/user-counts.js";
import type { LoggedResult, Stamped } from "../session-command.js";

/** What this release writes into the log. It holds 2.4 million keys if each key and each user is a UUID. */
export const KEY_LIMIT: { readonly maxBytes: number } = { maxBytes: 320 << 20 };
/** A key counts this much, plus its name and its user in UTF-8. A change needs a new format. */
export const KEY_OVERHEAD_BYTES = 64;

export function capacityOf(maxBytes: number): Capacity {
  return { all: maxBytes, ofUser: Math.floor(maxBytes / 20) };
}

/** Adds the limit to a command that has a key. */
export function withKeyLimit<T extends Stamped>(command: T): T {
  const { terms } = command;
  if (terms?.key === undefined) return command;
  const key = { name: terms.key.name, hash: terms.key.hash, maxBytes: KEY_LIMIT.maxBytes };
  return { ...command, format: KEY_BYTES_FORMAT, terms: { ...terms, key } };
}

/** The limit that a command sets, for itself and for all later ones. */
export function keyLimitOf({ format, terms }: Stamped): number | undefined {
  const maxBytes = hasKeyBytes(format) ? terms?.key?.maxBytes : undefined;
  return isCount(maxBytes) && maxBytes > 0 ? maxBytes : undefined;
}

/** If a key has found no room, adds what its error should say. */
export function explainKeyLimit<R>(result: LoggedResult<R>): LoggedResult<R> {
  if (result.type !== "refused" || (result.reason !== "keys" && result.reason !== "keysOfUser")) return result;
  const { type, reason } = result;
  const whose = reason === "keys" ? "all" : "ofUser";
  const limit = capacityOf(KEY_LIMIT.maxBytes)[whose];
  const advice = `that is ${describeBytes(limit)}, so use shorter keys, or retry when the oldest have expired`;
  return { type, reason, limit, advice };
}
