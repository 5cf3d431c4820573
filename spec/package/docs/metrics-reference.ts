import { eventReference, WRITE_COMMAND } from "./event-reference.js";
import { TypePage } from "./type-page.js";

export const METRICS_REFERENCE = "docs/reference/metrics-value.md";
const SOURCE = "lib/events/metrics.ts";

/** The text of the page that lists every field of `metrics.value`, from the doc comments of the project in `root`. */
export function metricsReference(root: string): string {
  const page = new TypePage(root, SOURCE);
  const fields = page.fieldsOf(page.declared("RaftMetrics"));
  const eventTypes = eventReference(root).split("## Types of fields")[1] ?? "";
  const entries: string[] = [];
  const links: string[] = [];
  for (const type of page.namedTypes) {
    const name = type.name.getText();
    if (eventTypes.includes(`\n### ${name}\n`)) links.push(`[\`${name}\`](events.md#${name.toLowerCase()})`);
    else entries.push(page.entryOf(type));
  }
  const paragraphs = [
    `<!-- \`${WRITE_COMMAND}\` writes this page from ${SOURCE}. Make your changes there. -->`,
    "# The fields of metrics.value",
    "`node.metrics.value` is a plain frozen object, which is computed from the node's events. [Events and metrics](../watch/events-and-metrics.md#read-the-metrics) shows how to read and follow it. Prometheus and OpenTelemetry have [series with other names](metrics.md).",
    "A name that ends in `At` is a time on the node's monotonic clock, in ms.",
    "## Fields",
    fields,
    "## Types of fields",
    `The reference of events has ${links.sort().join(", ")}.`,
    ...entries.sort(),
  ];
  return `${paragraphs.join("\n\n")}\n`;
}
