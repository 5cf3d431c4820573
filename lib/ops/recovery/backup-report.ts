import type { Observable } from "rxjs";
import type { LogId } from "../../core/entry.js";
import { internalsOf, outboxOf } from "../../events/internals.js";

/** The cluster that the node's backups name. A test's double of a node may have none. */
export function clusterIdOf(node: object): string | undefined {
  const { metrics } = node as { readonly metrics?: Observable<unknown> };
  return metrics && internalsOf(metrics)?.clusterId;
}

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
