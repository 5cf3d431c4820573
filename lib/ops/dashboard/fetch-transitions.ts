import { map, type Observable, throwError } from "rxjs";
import { isRecord } from "../../core/is-record.js";
import type { NodeId } from "../../index.js";
import { byReach, type TransitionPage } from "../../remote/watch/inspection.js";
import type { Discovery, NodeClient } from "../../remote/watch/node-client.js";
import type { TransitionsWanted } from "./source.js";

/**
 * All members apply the same transitions, but a restarted one has only the latest. So this asks the member whose
 * history reaches back furthest, unless it has lost its leader and may lack the newest.
 * @param clientOf returns null while the page has no connection to the node.
 */
export function fetchTransitions(
  { match, through }: TransitionsWanted,
  answers: readonly Discovery[],
  clientOf: (node: NodeId) => Pick<NodeClient, "get"> | null,
): Observable<TransitionPage> {
  const [best] = answers
    .flatMap((answer) => {
      const client = clientOf(answer.node);
      return client && answer.transitionsAfter !== undefined ? { ...answer, client } : [];
    })
    .sort((a, b) => Number(a.leader === null) - Number(b.leader === null) || byReach(a, b));
  if (best === undefined) return throwError(() => new Error("no member that keeps them is connected"));
  const query = new URLSearchParams({ match, through: String(through) });
  return best.client.get(`/transitions.json?${query.toString()}`).pipe(
    map((body) => {
      if (isRecord(body) && Array.isArray(body["transitions"])) return body as unknown as TransitionPage;
      throw new Error("the answer is not valid");
    }),
  );
}
