import { writeFileSync } from "node:fs";
import { EVENT_REFERENCE, eventReference } from "./event-reference.js";
import { METRICS_REFERENCE, metricsReference } from "./metrics-reference.js";
import { PROBLEM_REFERENCE, problemReference } from "./problem-reference.js";

writeFileSync(EVENT_REFERENCE, eventReference(process.cwd()));
writeFileSync(METRICS_REFERENCE, metricsReference(process.cwd()));
writeFileSync(PROBLEM_REFERENCE, problemReference());
console.log(`Wrote ${EVENT_REFERENCE}, ${METRICS_REFERENCE} and ${PROBLEM_REFERENCE}.`);
