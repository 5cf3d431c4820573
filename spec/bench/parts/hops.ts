import { fileURLToPath } from "node:url";
import type { Load } from "../load.js";
import { pooled } from "../open-loop.js";
import type { VirtualZonesOrders } from "../programs/virtual-zones.js";
import { numbers } from "../report.js";
import { type Stage, urlOf } from "../stage.js";
import { noteFailures } from "../turns.js";

const READS = { title: "a follower's read", order: "readOnFollowers", perSecond: 100 } as const;
const WRITES = { title: "300 writes a second", order: "writeOnAll", perSecond: 300 } as const;
const MANY_WRITES = { title: "1,000 writes a second", order: "writeOnAll", perSecond: 1000 } as const;
/** The mean number of calls in a load, for each of `--seconds`. */
const CALLS = 2000;

interface Latencies {
  readonly name: string;
  readonly read: Load;
  readonly write: Load;
}

/** The orders in three zones on a virtual clock. The machine's speed doesn't count, so there are no rounds. */
export async function hops(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const own = await measure(stage, "rxraft", setting.build);
  const others = await stage.baselines("rxraft 0.3.0", (name, build) => measure(stage, name, build));
  for (const { name, read, write } of others) {
    report.budget(`virtual clock: ${READS.title}, p50 ÷ ${name}`, [own.read.p50Ms / read.p50Ms], { atMost: [0.55] });
    const ratios = [own.write.p50Ms / write.p50Ms, own.write.p99Ms / write.p99Ms];
    report.budget(`virtual clock: ${WRITES.title}, p50 / p99 ÷ ${name}`, ratios, { atMost: [0.6, 0.6] });
  }
}

async function measure(stage: Stage, name: string, build: string): Promise<Latencies> {
  stage.progress(name);
  const script = fileURLToPath(new URL("../programs/virtual-zones.js", import.meta.url));
  const program = await stage.startNode<VirtualZonesOrders>(script, [urlOf(build), stage.emptyDirectory()]).ready();
  const loads: Load[] = [];
  for (const { title, order, perSecond } of [READS, WRITES, MANY_WRITES]) {
    const seconds = (CALLS * stage.setting.seconds) / perSecond;
    const load = pooled([await program.ask(order, { perSecond, seconds })], seconds);
    noteFailures(stage.report, name, load);
    stage.report.row("hops", name, title, numbers([load.p50Ms, load.p99Ms]), String(load.failures));
    loads.push(load);
  }
  const [read, write] = loads as [Load, Load];
  return { name, read, write };
}
