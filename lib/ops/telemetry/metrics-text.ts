import {
  BUCKET_SECONDS,
  type Histogram,
  type Instrument,
  type ReadNode,
  prometheusName,
  prometheusSeries,
  type Reading,
  READINGS,
  recordDurations,
} from "./instruments.js";

/** The `Content-Type` of the text that `metricsText` writes. */
export const METRICS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8";

/**
 * Returns a function that renders the node's current metrics in the Prometheus text format, without a client library.
 * The histograms start recording now, and stop when the node stops.
 * @param until abort this signal to stop recording before the node stops.
 * @param more the gauges and counters of the service around the node.
 */
export function metricsText(node: ReadNode, until?: AbortSignal, more: readonly Reading[] = []): () => string {
  const histograms: Buckets[] = [];
  const subscription = recordDurations(node, (histogram) => {
    const buckets = new Buckets(histogram);
    histograms.push(buckets);
    return (seconds) => buckets.record(seconds);
  });
  if (until?.aborted === true) subscription.unsubscribe();
  until?.addEventListener("abort", () => subscription.unsubscribe());
  const linesOf = (reading: Reading): string[] => [
    header(reading),
    ...prometheusSeries(reading, node).map(([labels, value]) => line(prometheusName(reading), labels, value)),
  ];
  return () =>
    [
      ...READINGS.flatMap(linesOf),
      ...histograms.flatMap((buckets) => buckets.lines({ node_id: node.id })),
      ...more.flatMap(linesOf),
    ].join("");
}

class Buckets {
  /** The buckets are cumulative: each counts all durations up to its bound. */
  private readonly buckets = BUCKET_SECONDS.map((bound) => ({ bound, count: 0 }));
  private count = 0;
  private sum = 0;

  constructor(private readonly histogram: Histogram) {}

  record(seconds: number): void {
    this.count += 1;
    this.sum += seconds;
    for (const bucket of this.buckets) if (seconds <= bucket.bound) bucket.count += 1;
  }

  lines(labels: Record<string, string>): string[] {
    const name = prometheusName(this.histogram);
    return [
      header(this.histogram),
      ...this.buckets.map(({ bound, count }) => line(`${name}_bucket`, { le: String(bound), ...labels }, count)),
      line(`${name}_bucket`, { le: "+Inf", ...labels }, this.count),
      line(`${name}_sum`, labels, this.sum),
      line(`${name}_count`, labels, this.count),
    ];
  }
}

function header(instrument: Instrument): string {
  const name = prometheusName(instrument);
  return `# HELP ${name} ${instrument.help}\n# TYPE ${name} ${instrument.type}\n`;
}

function line(name: string, labels: Record<string, string>, value: number): string {
  const pairs = Object.entries(labels).map(
    ([label, text]) => `${label}="${text.replace(/["\\]/g, "\\$&").replaceAll("\n", "\\n")}"`,
  );
  return `${name}{${pairs.join(",")}} ${value}\n`;
}
