/**
 * Monitoring with Prometheus and pino. Start it three times, with the NODE_ID a, b and c. Each process counts visits,
 * serves its metrics, and logs its node's events to stderr. `monitoring/` has the files for Prometheus and Grafana.
 *
 *   NODE_ID=a node examples/monitoring.ts
 *   curl -X POST http://127.0.0.1:8601/visits
 *   prometheus --config.file examples/monitoring/prometheus.yml
 *
 * Prints:
 *   metrics at http://…/metrics
 */
import { createServer, type IncomingMessage } from "node:http";
import { pino } from "pino";
import { collectDefaultMetrics, Registry } from "@prometheus-io/client";
import { describeEvent, openReplicated, severityOf } from "rxraft";
import { registerMetrics } from "rxraft/prometheus";

const peers = { a: "127.0.0.1:7601", b: "127.0.0.1:7602", c: "127.0.0.1:7603" };
const id = (process.env.NODE_ID ?? "a") as keyof typeof peers;
const address = { a: "127.0.0.1:8601", b: "127.0.0.1:8602", c: "127.0.0.1:8603" }[id];

const logger = pino({ level: process.env.LOG_LEVEL ?? "info" }, process.stderr);
const store = await openReplicated({
  node: {
    id,
    clusterId: "visits",
    peers,
    dataDir: `./data/visits-${id}`,
    reporter: (event) => logger[severityOf(event)](event, describeEvent(event)),
  },
  reducer: (visits: number, more: number) => visits + more,
  initial: 0,
});

const registry = new Registry();
collectDefaultMetrics({ register: registry });
registerMetrics(store, { registry });

async function answer({ method, url }: IncomingMessage): Promise<string> {
  if (url === "/metrics") return registry.metrics();
  if (method === "POST") await store.dispatch(1);
  return `${store.state.value} visits\n`;
}

const server = createServer((request, response) => {
  answer(request).then(
    (text) => response.writeHead(200, { "content-type": registry.contentType }).end(text),
    (error: unknown) => {
      logger.error(error);
      response.writeHead(503).end();
    },
  );
});
const [host, port] = address.split(":");
server.listen(Number(port), host, () => console.log(`metrics at http://${address}/metrics`));

process.on("SIGTERM", () => {
  setTimeout(() => server.closeAllConnections(), 5_000).unref(); // a silent connection would keep the server open
  server.close(() => void store.stop());
});
