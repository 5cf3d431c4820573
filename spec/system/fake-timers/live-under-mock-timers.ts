import { mock } from "node:test";
import { type Kind, live } from "./life.js";

const [kind, isolate, folder = ""] = process.argv.slice(2);

mock.timers.enable();
console.log(JSON.stringify(await live(kind as Kind, isolate === "true", folder)));
