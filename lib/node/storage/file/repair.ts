import { CorruptLogError } from "../../../base/errors.js";
import type { RecoveredState } from "../../../base/ports.js";
import { findSnapshotDamage } from "../../../base/snapshot-damage.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { LogSummary } from "../log-summary.js";
import type { Files } from "./disk.js";
import type { LogReader } from "./log-reader.js";
import type { LogWriter } from "./log-writer.js";
import { removeSnapshot, SnapshotReaders } from "./snapshots.js";

/*
 * The repairs of `open`. The snapshot and the beginning of the log hold the same data, so either can replace the other.
 * Each repair verifies all that it keeps before it drops anything, and drops it in one atomic step.
 */

/** A log whose end is found, but whose entries are not verified. */
interface FoundLog {
  readonly directory: string;
  readonly files: Files;
  readonly reader: LogReader;
  readonly writer: LogWriter;
}

export interface Verified extends Pick<RecoveredState, "snapshot" | "repaired"> {
  readonly summary: LogSummary;
}

/**
 * Compacts a damaged log through the snapshot's last entry.
 * @throws `error` unless it is damage that the snapshot replaces.
 * @throws {CorruptLogError} if the snapshot or a later entry is damaged, too.
 */
export async function dropCoveredLog(
  { directory, files, reader, writer }: FoundLog,
  snapshot: SnapshotMeta | null,
  error: unknown,
): Promise<Verified> {
  const { state } = writer;
  if (!(error instanceof CorruptLogError) || snapshot === null || snapshot.last.index <= state.compacted.index)
    throw error;
  const { last } = snapshot;
  const summary = await reader.scan({ ...state, compacted: last });
  // A crash may have left a log that a snapshot from the leader was about to replace. The entry that would tell may be
  // the damaged one. But an entry of the same term tells too, because its leader had the snapshot's last entry (§5.3).
  const continuesSnapshot =
    (summary.terms[0] ?? state.last).term === last.term || (await reader.termAt(last.index)) === last.term;
  if (!continuesSnapshot) throw error;
  const damage = await findSnapshotDamage({ readSnapshot: () => new SnapshotReaders().open(directory, 0, files) });
  if (damage !== null) throw damage;
  await writer.submit({ type: "compact", compacted: last });
  return { snapshot, summary, repaired: { damaged: "log", index: error.index, from: "snapshot" } };
}

/**
 * Removes a snapshot whose metadata is damaged.
 * @throws `error` unless the log begins with entry 1.
 * @throws {CorruptLogError} if the log is damaged, too.
 */
export async function dropSnapshot(
  { directory, files, reader, writer }: FoundLog,
  error: CorruptLogError,
): Promise<Verified> {
  const { state } = writer;
  if (state.compacted.index > 0 || state.last.index === 0) throw error;
  const summary = await reader.scan(state);
  await removeSnapshot(directory, files);
  return { snapshot: null, summary, repaired: { damaged: "snapshot", index: error.index, from: "log" } };
}
