/** Reads the references of events and of `metrics.value`, which `npm run docs:events` writes from the source. */
import { pathOf } from "./cases.js";

/** The events, the fields of the metrics, and the types that both use, each with its fields and their values. */
export type Fields = Record<"event" | "metric" | "type", string[]>;

/**
 * @param followsTypes also gives a field the parts of the types that it names. So a later release may give a name to a
 * type that had none.
 */
export function fieldsIn(eventsPage: string, metricsPage: string, { followsTypes = false } = {}): Fields {
  const [events = "", typesOfEvents = ""] = eventsPage.split("\n## Types of fields\n");
  const [metrics = "", typesOfMetrics = ""] = metricsPage.split("\n## Types of fields\n");
  const types = sectionsOf(typesOfEvents + typesOfMetrics);
  const followed = followsTypes ? types : new Map<string, string>();
  const namesIn = (sections: Sections): string[] =>
    [...sections].flatMap(([owner, text]) => [owner, ...partsOf(text, followed).map((part) => pathOf(owner, part))]);
  const ofEveryEvent = events.replace("## Fields of every event", "### every event");
  return { event: namesIn(sectionsOf(ofEveryEvent)), metric: partsOf(metrics, followed), type: namesIn(types) };
}

/** The text below each heading of the third level. */
type Sections = ReadonlyMap<string, string>;

function sectionsOf(text: string): Sections {
  const sections = text.matchAll(/^### (.+)\n((?:(?!#).*\n)*)/gm);
  return new Map([...sections].map(([, heading = "", body = ""]) => [heading, body]));
}

/** A section lists fields or values as items, or has its type's definition on a line of its own. */
function partsOf(section: string, followed: Sections): string[] {
  const items = [...section.matchAll(/^- `(\w+)\??`(?:: `([^`]+)`)?/gm)];
  return [
    ...items.flatMap(([, name = "", type = ""]) => [
      name,
      ...partsOfType(type, followed).map((part) => pathOf(name, part)),
    ]),
    ...partsOfType(/^`([^`]+)`$/m.exec(section)?.[1] ?? "", followed),
  ];
}

/** The texts that a type allows, and the fields that it spells out. */
function partsOfType(type: string, followed: Sections): string[] {
  const named = (type.match(/\w+/g) ?? []).flatMap((name) => followed.get(name) ?? []);
  return [
    ...(type.match(/(?<=")[\w-]+(?=")|\w+(?=\??:)/g) ?? []),
    ...named.flatMap((section) => partsOf(section, new Map())),
  ];
}
