import type { Observable } from "rxjs";
import type { Denial } from "../core/application-events.js";
import { NO_APPLICATION_METRICS } from "./application-metrics.js";
import { outboxOf } from "./internals.js";

/** Reports a refusal in the stream of the node that owns `metrics`. Ignores a `code` that is not about access. */
export function reportDenial(metrics: Observable<unknown>, code: string): void {
  if (Object.hasOwn(NO_APPLICATION_METRICS.requestsDenied, code))
    outboxOf(metrics)?.gather({ type: "RequestsDenied", reason: code as Denial, count: 1 });
}
