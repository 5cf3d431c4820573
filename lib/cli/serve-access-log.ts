import { count, filter, groupBy, map, merge, mergeMap, type Observable, skip, take, timer } from "rxjs";
import type { AccessRecord } from "../ops/http/access-trace.js";
import type { OpsRequest } from "../ops/http/exchange.js";

const WINDOW_MS = 60_000;
const LINES_PER_WINDOW = 10;

export interface AccessLine {
  readonly level: "info" | "warn";
  readonly message: string;
  readonly fields: Readonly<Record<string, unknown>>;
}

/**
 * Turns denied requests and administration into lines for the log of `rxraft serve`.
 *
 * A flood must neither fill the disk nor hide other requests. So each kind of request has its own allowance of lines,
 * and one more line counts the rest when the window ends. Clients can't invent kinds: a kind is made of the reason for
 * the denial, the resource, and the name of the token.
 * @param nameOf returns the name of the request's token; null if it has none.
 */
export function accessLines(
  records: Observable<AccessRecord>,
  nameOf: (request: OpsRequest) => string | null,
): Observable<AccessLine> {
  return records.pipe(
    map(({ denial, resource, request }) => {
      const client = nameOf(request);
      const kind = { ...(denial === null ? {} : { reason: denial }), resource, ...(client === null ? {} : { client }) };
      return { kind, method: request.method, address: request.socket.remoteAddress ?? "unknown" };
    }),
    groupBy(({ kind }) => JSON.stringify(kind), { duration: () => timer(WINDOW_MS) }),
    mergeMap((requests) =>
      merge(
        requests.pipe(
          take(LINES_PER_WINDOW),
          map(({ kind, ...details }) => lineOf({ ...kind, ...details })),
        ),
        requests.pipe(
          skip(LINES_PER_WINDOW),
          count(),
          filter((moreRequests) => moreRequests > 0),
          map((moreRequests) => lineOf({ ...(JSON.parse(requests.key) as object), moreRequests })),
        ),
      ),
    ),
  );
}

function lineOf(fields: AccessLine["fields"]): AccessLine {
  return "reason" in fields
    ? { level: "warn", message: "access denied", fields }
    : { level: "info", message: "administration", fields };
}
