import { writeFileSync } from "node:fs";
import { EVENT_REFERENCE, eventReference } from "./event-reference.js";

writeFileSync(EVENT_REFERENCE, eventReference(process.cwd()));
console.log(`Wrote ${EVENT_REFERENCE}.`);
