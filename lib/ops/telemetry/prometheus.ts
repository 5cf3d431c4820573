/**
 * Adds node metrics to a registry of `@prometheus-io/client`, or of `prom-client`. You must install one of them yourself.
 *
 * @module rxraft/prometheus
 */
import type { Counter, Gauge, Histogram } from "@prometheus-io/client";
import { Subscription } from "rxjs";
import { refuseUnknownOptions, refuseWithout } from "../../base/check.js";
import { ConfigError, messageOf } from "../../base/errors.js";
import {
  BUCKET_SECONDS,
  HISTOGRAMS,
  isLive,
  type Measured,
  type MeasuredNode,
  measuredNode,
  type ReadNode,
  prometheusName,
  prometheusSeries,
  type Reading,
  READINGS,
  recordDurations,
  type SeriesOwner,
} from "./instruments.js";
import { loadClients, type PrometheusClient } from "./prometheus-clients.js";

export type { Measured, MeasuredNode };

/** A `Registry` of either package. This type imports neither, because a program needs only one of them. */
export interface PrometheusRegistry {
  registerMetric(metric: object): void;
  getSingleMetric(name: string): unknown;
  removeSingleMetric(name: string): void;
}

export interface PrometheusOptions {
  /** Default: the global registry of the installed package. If both packages are installed, both get the metrics. */
  readonly registry?: PrometheusRegistry;
  /**
   * More labels for the node's series, for example to distinguish two clusters in one process. All nodes of a registry
   * need the same label names. Default: none.
   */
  readonly labels?: Readonly<Record<string, string>>;
}

/**
 * Adds a node's metrics to a registry, with the label `node_id`. Several nodes can share a registry. Gauges and
 * counters are read at each scrape. Histograms start recording with this call. A stopped or failed node shows
 * `rxraft_running 0` until you unsubscribe, or register a new node with the same id and labels. A remote store has
 * the series of its calls, its connection, its own locks and its jobs, with its name as `node_id`.
 *
 * @returns a subscription that removes the node's series when you unsubscribe.
 * @throws {ConfigError} if an option is wrong, if neither package is installed, or if the registry already has a live
 * node with the same id and labels.
 * @example
 * registerMetrics(store, { registry });
 */
export function registerMetrics(source: Measured, options: PrometheusOptions = {}): Subscription {
  const node = measuredNode(source);
  if ("registerMetric" in Object(options)) refuse("options", "a registry", "an object such as { registry }");
  refuseUnknownOptions(options, ["registry", "labels"]);
  const { registry, labels = {} } = options;
  if (registry !== undefined) refuseWithout("getSingleMetric", "registry", registry, A_REGISTRY);
  if (Object.keys(labels).some((name) => !/^[a-z]\w*$/i.test(name) || OWN_LABELS.includes(name)))
    refuse("labels", labels, `names of letters, digits and "_", other than ${OWN_LABELS.join(", ")}`);

  const clients = installedClients();
  if (registry !== undefined) {
    const client = clients.find((each) => registry instanceof each.Registry) ?? clients[0];
    return addNode(client, registry, node, labels);
  }
  // One of two packages may be only a dependency's, and nothing shows which registry the application serves.
  const subscription = new Subscription();
  try {
    for (const client of clients) subscription.add(addNode(client, client.register, node, labels));
  } catch (error) {
    subscription.unsubscribe();
    throw error;
  }
  return subscription;
}

const A_REGISTRY = "a Registry of @prometheus-io/client or prom-client";

function installedClients(): readonly [PrometheusClient, ...PrometheusClient[]] {
  const { clients, errors } = loadClients();
  const [first, ...others] = clients;
  if (first !== undefined) return [first, ...others];
  const reasons = errors.map((error) => messageOf(error).split("\n")[0]).join("; ");
  refuse(
    "the Prometheus client",
    undefined,
    `a package that loads (${reasons}); run \`npm install @prometheus-io/client\``,
  );
}

function addNode(
  client: PrometheusClient,
  registry: PrometheusRegistry,
  node: ReadNode,
  labels: Readonly<Record<string, string>>,
): Subscription {
  const names = Object.keys(labels).sort();
  const known = registry.getSingleMetric("rxraft_running") as { [OWNER]?: SharedMetrics } | undefined;
  const shared = known?.[OWNER] ?? new SharedMetrics(client, registry, names);
  if (names.join() !== shared.extraLabels.join())
    refuse("labels", labels, `the same names as the registry's other nodes: [${shared.extraLabels.join(", ")}]`);
  return shared.add(node, { node_id: node.id, ...labels });
}

/** An application may replace `reason`, because the sum over all reasons is a true count too. */
const OWN_LABELS = ["node_id", "code", "severity", "kind", "outcome", "peer", "pipe", "role", "le", "within_seconds"];

/**
 * Each registered metric stores its `SharedMetrics` under this key. `registerMetrics` finds a registry's
 * `SharedMetrics` through the metric `rxraft_running`. A separate map from registry to `SharedMetrics` would go stale
 * after `registry.clear()`.
 */
const OWNER = Symbol.for("rxraft.sharedMetrics");

interface Member extends SeriesOwner {
  readonly labels: Record<string, string>;
}

/** The metric objects of one registry. All nodes share them, because a metric name can be registered only once. */
class SharedMetrics {
  /** The nodes, by the values of their labels. */
  private readonly members = new Map<string, Member>();
  private readonly metrics = new Map<string, Gauge<string> | Counter<string> | Histogram<string>>();
  private readonly labelNames: readonly string[];

  constructor(
    private readonly client: PrometheusClient,
    private readonly registry: PrometheusRegistry,
    readonly extraLabels: readonly string[],
  ) {
    const labelNames = ["node_id", ...extraLabels];
    this.labelNames = labelNames;
    for (const reading of READINGS) this.metrics.set(prometheusName(reading), this.metricOf(reading));
    for (const each of HISTOGRAMS) {
      const settings = { name: prometheusName(each), help: each.help, labelNames, buckets: [...BUCKET_SECONDS] };
      this.metrics.set(settings.name, new client.Histogram({ ...settings, registers: [] }));
    }
    for (const metric of this.metrics.values()) registry.registerMetric(Object.assign(metric, { [OWNER]: this }));
  }

  add(node: ReadNode, labels: Record<string, string>): Subscription {
    const key = JSON.stringify(this.labelNames.map((name) => labels[name]));
    const other = this.members.get(key);
    if (other !== undefined && isLive(other))
      refuse("node", node.id, "a node that the registry doesn't have yet; unsubscribe first, or give other `labels`");
    const recording = recordDurations(node, (instrument) => {
      const histogram = this.metrics.get(prometheusName(instrument)) as Histogram<string>;
      histogram.zero(labels); // otherwise `rate()` would miss the first duration
      return (seconds) => histogram.observe(labels, seconds);
    });
    const member = { node, labels, recording };
    this.members.set(key, member);
    const subscription = new Subscription(() => this.remove(key, member));
    subscription.add(recording);
    return subscription;
  }

  private remove(key: string, member: Member): void {
    if (this.members.get(key) !== member) return; // a new node has taken over the series
    this.members.delete(key);
    for (const [name, metric] of this.metrics) {
      if (metric instanceof this.client.Histogram) metric.remove(member.labels);
      if (this.members.size === 0 && this.registry.getSingleMetric(name) === metric)
        this.registry.removeSingleMetric(name);
    }
  }

  private metricOf(reading: Reading): Gauge<string> | Counter<string> {
    const metric: Gauge<string> | Counter<string> = new (
      reading.type === "gauge" ? this.client.Gauge : this.client.Counter
    )({
      name: prometheusName(reading),
      help: reading.help,
      labelNames: [...new Set(this.labelNames.concat(reading.label ?? [], Object.keys(reading.derivedLabels ?? {})))],
      registers: [],
      collect: () => {
        metric.reset(); // drops the series of removed nodes and peers
        for (const { node, labels } of this.members.values())
          for (const [own, value] of prometheusSeries(reading, node)) metric.inc({ ...own, ...labels }, value);
      },
    });
    return metric;
  }
}

function refuse(option: string, value: unknown, allowed: string): never {
  throw new ConfigError([{ option, value, allowed }]);
}
