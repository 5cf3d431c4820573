import type { Reading } from "../telemetry/instruments.js";
import type { HttpProblem, OpsRequest } from "./exchange.js";

/** A request that was denied, or one that needs the role `admin` and is about to be carried out. */
export interface AccessRecord<Request extends OpsRequest = OpsRequest> {
  /** Why the request was denied, as the `code` of its response; null if it was granted. */
  readonly denial: (typeof DENIALS)[number] | null;
  /** The resource as `GET /` lists it, such as `/backup`. Never has text that the client has chosen. */
  readonly resource: string;
  /** Tells who asked. Don't log it whole, because its headers have the client's credentials. */
  readonly request: Request;
}

const DENIALS = ["unauthorized", "forbidden", "host_not_allowed", "cross_origin"] as const;

/** Counts and reports denied requests and administration. Other requests leave no trace, and cost nothing here. */
export class AccessTrace {
  // Every series starts at 0, because Prometheus sees no increase in the first sample of a series.
  readonly #denied = new Map<string, number>(DENIALS.map((denial) => [denial, 0]));
  readonly #granted: Map<string, number>;

  readonly readings: readonly Reading[] = [
    counterBy("reason", "http.denied", "Requests that were answered with 401 or 403.", () => this.#denied),
    counterBy("resource", "http.admin_requests", "Allowed requests that need the role admin.", () => this.#granted),
  ];

  constructor(
    adminResources: readonly string[],
    private readonly report: (record: AccessRecord) => void,
  ) {
    this.#granted = new Map(adminResources.map((resource) => [resource, 0]));
  }

  /** Call it before the request is carried out, so that a backup leaves its trace even if the download never ends. */
  granted(resource: string, request: OpsRequest): void {
    increment(this.#granted, resource);
    this.report({ denial: null, resource, request });
  }

  /** Ignores a problem that is not about access. */
  refused(resource: string, request: OpsRequest, { code }: HttpProblem): void {
    const denial = DENIALS.find((each) => each === code);
    if (denial === undefined) return;
    increment(this.#denied, denial);
    this.report({ denial, resource, request });
  }
}

function counterBy(label: string, name: string, help: string, counts: () => ReadonlyMap<string, number>): Reading {
  const read: Reading["read"] = () => [...counts()].map(([labelValue, count]) => [count, labelValue]);
  return { type: "counter", name, unit: "{request}", help, label, read };
}

function increment(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}
