/** The receiver of the database's pipe: a file for each process, so that a kill loses nothing that was delivered. */
import { appendFileSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Piped } from "./database-checks.js";
import { machineTime } from "./machine-time.js";

interface Delivery {
  readonly at: number;
  readonly batch: readonly Piped[];
}

const PREFIX = "piped-";

/** Returns the consumer of this process. */
export function sinkIn(directory: string, node: string): (batch: readonly Piped[]) => void {
  const file = join(directory, `${PREFIX}${node}-${Date.now()}.jsonl`);
  return (batch) => appendFileSync(file, `${JSON.stringify({ at: machineTime(), batch } satisfies Delivery)}\n`);
}

/** What all processes have delivered so far, in the order of time. */
export function readSink(directory: string): { readonly values: Piped[]; readonly processes: number } {
  const files = readdirSync(directory).filter((name) => name.startsWith(PREFIX));
  // A line without its end is a delivery that has not finished.
  const lines = files.flatMap((name) => readFileSync(join(directory, name), "utf8").split("\n").slice(0, -1));
  const deliveries = lines.map((line) => JSON.parse(line) as Delivery).sort((one, other) => one.at - other.at);
  return { values: deliveries.flatMap(({ batch }) => batch), processes: files.length };
}
