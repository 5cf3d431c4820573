import type { LogId } from "../../core/entry.js";
import type { AnyInternals } from "../../events/internals.js";

/** Publishes `BackupTaken` in the node's stream. A test's double of a node has no stream. */
export function reportBackup(
  { stream }: Pick<AnyInternals, "stream">,
  { last, bytes }: { readonly last: LogId; readonly bytes: number },
  time: number,
): void {
  stream?.outbox.report({ type: "BackupTaken", last: { index: last.index, term: last.term }, bytes, time });
}
