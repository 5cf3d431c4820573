/**
 * After `rxraft recover --lost-majority`, the log must go on at a much higher index, so that the indexes of lost entries
 * are not used again. The surviving entries must keep their indexes, because commands refer to them: a session's id and
 * a key's revision are indexes. A log has no gaps, so only a snapshot can bridge the distance, and only the node has the
 * state machine to take one.
 *
 * So the recovery ends the log with a marker: a configuration entry in the new term, with the extra key `jumpTo`. The
 * node takes the snapshot at its next start. Builds that don't know the key read the entry as a plain configuration.
 */
import { type Configuration, decodeConfiguration, encodeConfiguration } from "./configuration.js";
import type { Entry, LogId, LogIndex } from "./entry.js";
import type { SnapshotMeta } from "./messages.js";
import type { Restored } from "./state.js";

/** The marker at `index`, which asks for a snapshot whose last entry is `target`. */
export function jumpMarker(index: LogIndex, configuration: Configuration, target: LogId): Entry {
  const fields = { ...fieldsOf(encodeConfiguration(configuration)), jumpTo: target.index };
  return { index, term: target.term, kind: "configuration", payload: new TextEncoder().encode(JSON.stringify(fields)) };
}

/**
 * Describes the snapshot that a marker asks for; null if none is due. A marker counts only during its own term, which
 * has no leader. In a later term, a build that ignores markers has gone on with the log, and may have replicated it.
 */
export function dueJump({ configurations, hardState }: Restored): Omit<SnapshotMeta, "bytes"> | null {
  const marker = configurations.at(-1);
  if (marker?.term !== hardState.term) return null;
  const { jumpTo: index } = fieldsOf(marker.payload);
  if (typeof index !== "number" || !Number.isSafeInteger(index) || index <= marker.index) return null;
  const configuration = decodeConfiguration(marker.payload);
  return { last: { index, term: marker.term }, configuration, configurationIndex: index };
}

function fieldsOf(payload: Uint8Array): Readonly<Record<string, unknown>> {
  return JSON.parse(new TextDecoder().decode(payload)) as Record<string, unknown>;
}
