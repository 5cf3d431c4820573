import { catchError, defaultIfEmpty, forkJoin, map, type Observable, of } from "rxjs";
import type { ApplicationOverview, ClientOverview, Excerpt } from "../coordination/overview.js";
import type { NodeId } from "../index.js";
import { type NodeClient, Refusal } from "../watch/node-client.js";

/** The locks, schedules and clients of the whole cluster. */
export interface Application extends Omit<ApplicationOverview, "clients"> {
  readonly clients: Excerpt<ClientOverview & { readonly node: NodeId }>;
  /** The members whose clients are missing, because they don't answer. */
  readonly silent: readonly NodeId[];
  /** The members whose release has no locks and no clients. */
  readonly older: readonly NodeId[];
}

/** The response to `GET /application.json`. */
interface Report {
  readonly node: NodeId;
  /** The last entry that the node has applied. */
  readonly index: number;
  /** Null if the node's state machine has no locks. */
  readonly application: ApplicationOverview | null;
}

type Outcome = Report | { readonly node: NodeId; readonly failure: "silent" | "older" };

/** See `Source.application`. @param members has null for a member that is out of reach. */
export function askForApplication(
  members: ReadonlyMap<NodeId, Pick<NodeClient, "get"> | null>,
  match: string,
): Observable<Application | null> {
  const path = `/application.json?${new URLSearchParams({ match }).toString()}`;
  const outcomes = [...members].map(([node, client]) =>
    (client?.get(path) ?? of(null)).pipe(
      map((body): Outcome => (isReportOf(node, body) ? body : { node, failure: "silent" })),
      catchError((error: unknown) =>
        of<Outcome>({ node, failure: error instanceof Refusal && error.status === 404 ? "older" : "silent" }),
      ),
    ),
  );
  return forkJoin(outcomes).pipe(map(merged), defaultIfEmpty(null));
}

/** All members have the same locks and schedules, so they come from the one that has applied most. */
function merged(outcomes: readonly Outcome[]): Application | null {
  const reports = outcomes.flatMap((each) =>
    "failure" in each || each.application === null ? [] : { ...each, ...each.application },
  );
  const [newest] = reports.toSorted((a, b) => b.index - a.index);
  if (newest === undefined) return null;
  // The next slot of a leader's schedule is known only to the members that run it.
  const everywhere = reports.flatMap(({ schedules }) => schedules.items).filter(({ nextSlot }) => nextSlot !== null);
  const schedules = newest.schedules.items.map((own) =>
    own.nextSlot === null
      ? (everywhere.find(({ name, lastSlot }) => name === own.name && lastSlot === own.lastSlot) ?? own)
      : own,
  );
  const failedAs = (failure: "silent" | "older"): NodeId[] =>
    outcomes.flatMap((each) => ("failure" in each && each.failure === failure ? each.node : []));
  return {
    locks: newest.locks,
    schedules: { ...newest.schedules, items: schedules },
    clients: {
      items: reports.flatMap(({ node, clients }) => clients.items.map((client) => ({ ...client, node }))),
      total: reports.reduce((sum, { clients }) => sum + clients.total, 0),
    },
    silent: failedAs("silent"),
    older: failedAs("older"),
  };
}

function isReportOf(node: NodeId, body: unknown): body is Report {
  const { node: sender, application } = (body ?? {}) as Partial<Report>;
  if (sender !== node || application === undefined) return false;
  const lists: (Partial<Excerpt<unknown>> | undefined)[] =
    application === null ? [] : [application.locks, application.schedules, application.clients];
  return lists.every((list) => Array.isArray(list?.items));
}
