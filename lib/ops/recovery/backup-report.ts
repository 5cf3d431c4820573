import type { Observable } from "rxjs";
import type { LogId } from "../../core/entry.js";
import { outboxOf } from "../../events/internals.js";

/** Publishes `BackupTaken` in the node's stream. A test's double of a node may have no stream. */
export function reportBackup(
  node: object,
  { last, bytes }: { readonly last: LogId; readonly bytes: number },
  time: number,
): void {
  const { metrics } = node as { readonly metrics?: Observable<unknown> };
  if (metrics === undefined) return;
  outboxOf(metrics)?.report({ type: "BackupTaken", last: { index: last.index, term: last.term }, bytes, time });
}
