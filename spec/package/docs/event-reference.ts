import { TypePage } from "./type-page.js";

export const EVENT_REFERENCE = "docs/reference/events.md";
export const WRITE_COMMAND = "npm run docs:events";
const SOURCE = "lib/core/events.ts";

/** The text of the page that lists every kind of event, from the types and doc comments of the project in `root`. */
export function eventReference(root: string): string {
  const page = new TypePage(root, SOURCE);
  const [envelope, bodies] = [page.declared("EventEnvelope"), page.declared("EventBodies")];
  const paragraphs = [
    `<!-- \`${WRITE_COMMAND}\` writes this page from ${SOURCE}. Make your changes there. -->`,
    "# Events",
    "[Events and metrics](../watch/events-and-metrics.md) shows how to subscribe. Your editor shows what each field means.",
    "An event comes after the change that it reports. If a kind is marked ⊞, one event can cover many entries, messages or calls. The events of jobs and timers cut their lists at 500 names, and an error's message at 500 characters.",
    "## Fields of every event",
    `- \`type\`: the name of the kind.\n${page.fieldsOf(envelope)}`,
    ...[...bodies.members, ...page.declared("ApplicationEventBodies").members].flatMap((kind) => page.kind(kind)),
    "## Types of fields",
    ...Array.from(page.namedTypes, (type) => page.entryOf(type)).sort(),
  ];
  return `${paragraphs.filter((text) => text !== "").join("\n\n")}\n`;
}
