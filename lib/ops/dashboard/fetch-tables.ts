import {
  asyncScheduler,
  catchError,
  defer,
  EMPTY,
  groupBy,
  map,
  mergeMap,
  type Observable,
  of,
  retry,
  switchMap,
  throttleTime,
  timer,
} from "rxjs";
import { isRecord } from "../../core/is-record.js";
import type { NodeId } from "../../index.js";
import type { NodeClient } from "../../remote/watch/node-client.js";
import { Refusal } from "../../remote/watch/refusal.js";
import type { Tables } from "./ledger.js";
import { isName, isRows } from "./shapes.js";
import type { Update } from "./source.js";

/** The least time between two requests to one node. The first items of a node have a gap in every second of its past. */
const PAUSE_MS = 1000;

/**
 * Fetches the tables of each node that `needs` names. Tries again until the node gives them, or can never do so.
 * @param clientOf returns null while the page has no connection to the node.
 */
export function fetchTables(
  needs: Observable<NodeId>,
  clientOf: (node: NodeId) => Pick<NodeClient, "get"> | null,
): Observable<Update> {
  const fetchFrom = (node: NodeId): Observable<Update> =>
    defer(() => clientOf(node)?.get("/application.json?all=true") ?? EMPTY).pipe(
      map((body) => tablesIn(body, node)),
      catchError((error: unknown) => {
        if (!(error instanceof Refusal && error.status === 413)) throw error;
        return of<Tables>({ type: "failed", failure: "they are too large" });
      }),
      retry({ delay: () => timer(PAUSE_MS) }),
      map((tables) => ({ type: "tables", node, tables })),
    );
  return needs.pipe(
    groupBy((node) => node),
    mergeMap((ofOne) =>
      ofOne.pipe(throttleTime(PAUSE_MS, asyncScheduler, { leading: true, trailing: true }), switchMap(fetchFrom)),
    ),
  );
}

function tablesIn(body: unknown, node: NodeId): Tables {
  const { node: sender, runId, seq, tables } = isRecord(body) ? body : {};
  if (sender === node && tables === null) return { type: "none" };
  if (sender === node && isName(runId) && typeof seq === "number" && isRows(tables))
    return { type: "rows", runId, seq, rows: tables };
  return { type: "failed", failure: "the answer is not valid" };
}
