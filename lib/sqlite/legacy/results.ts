import { exhaustMap, filter, type Observable, type Subscription } from "rxjs";
import type { HostNode } from "../../store/sessions/hosting.js";
import type { LegacyMachine } from "./machine.js";

/** The database holds about twice this much, because a checkpoint drops only the results before the previous one. */
const RESULT_BYTES = 32 << 20;

/** Takes a checkpoint whenever the stored results have grown too much. The snapshot policy counts only the entries. */
export function boundResults(legacy: LegacyMachine, batches: Observable<unknown>, node: HostNode): Subscription {
  const dropResults = async (): Promise<void> => {
    legacy.newResultBytes = 0;
    await node.takeSnapshot();
    node.compactLog(1); // while the log is whole, a start may replay all of it, and needs every result
  };
  return batches
    .pipe(
      filter(() => legacy.newResultBytes > RESULT_BYTES),
      exhaustMap(() => dropResults().catch(() => undefined)), // `SnapshotFailed` reports it, or the node has ended
    )
    .subscribe();
}
