/**
 * Loads the Prometheus clients that the application has installed. A `require` inside `try` is the one form of an
 * optional import that is synchronous, and that bundlers follow. So the build keeps this file as CommonJS.
 */
import type * as Client from "@prometheus-io/client";

export type PrometheusClient = Pick<typeof Client, "Counter" | "Gauge" | "Histogram" | "Registry" | "register">;

/** Returns the clients that load, and the errors of the others. prom-client is the earlier name of the same library. */
export function loadClients(): { readonly clients: readonly PrometheusClient[]; readonly errors: readonly unknown[] } {
  const [clients, errors]: [PrometheusClient[], unknown[]] = [[], []];
  try {
    clients.push(require("@prometheus-io/client") as PrometheusClient);
  } catch (error) {
    errors.push(error);
  }
  try {
    clients.push(require("prom-client") as PrometheusClient);
  } catch (error) {
    errors.push(error);
  }
  return { clients, errors };
}
