import { defer, type Observable, of, retry, tap, throwError } from "rxjs";
import type { CommittedOptions } from "../base/call.js";
import { StorageError } from "../base/errors.js";
import type { Committed } from "../base/ports.js";
import type { LogIndex } from "../core/entry.js";
import type { RaftNode } from "../node/raft-node.js";
import type { ActionGaps } from "./sessions/action-gaps.js";

/** Like `node.committed`, but goes on after compacted entries if none of them was an action. */
export function resumedLog<C>(
  node: Pick<RaftNode<C, unknown>, "committed" | "metrics">,
  gaps: ActionGaps | undefined,
  options: CommittedOptions & { readonly from: LogIndex },
): Observable<Committed<C>> {
  return defer(() => {
    let { from } = options;
    const skipCompacted = (): boolean => {
      const { applied, compacted, isOutdated, runningState } = node.metrics.value;
      // An outdated member counts a snapshot as applied that its machine has not read.
      if (gaps === undefined || runningState !== "running" || isOutdated || from > compacted.index) return false;
      from = gaps.skipFrom(from, applied.index);
      return from > compacted.index;
    };
    return defer(() => node.committed({ ...options, from })).pipe(
      tap(({ index }) => (from = index + 1)),
      retry({
        delay: (error: unknown) => (error instanceof StorageError && skipCompacted() ? of(0) : throwError(() => error)),
      }),
    );
  });
}
