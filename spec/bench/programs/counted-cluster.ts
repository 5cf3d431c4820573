// Three members of an unchanged build in one thread. Node's timers, sockets, threads, asynchronous files and randomness
// are replaced before the build loads, so every run does the same work.
import { readdirSync, readFileSync } from "node:fs";
import { Session } from "node:inspector/promises";
import { createRequire } from "node:module";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import type Driver from "better-sqlite3";
import { defined } from "../../support/defined.js";
import { entryPointIn } from "../../support/entry-points.js";
import { type Breakdown, type Costs, totalOf, zeroCounts } from "../counted/costs.js";
import { EventLoop, replaceTimers } from "../counted/event-loop.js";
import { replaceFiles } from "../counted/files.js";
import { meterFiles, meterHeap, meterStatements } from "../counted/meters.js";
import { replaceRandomness, seededRandom } from "../counted/randomness.js";
import { replaceSockets } from "../counted/sockets.js";
import { countSteps, type Script } from "../counted/steps.js";
import { replaceThreads } from "../counted/threads.js";
import { type CountedRow, type Member, openMember, usesSqlite } from "../counted/workloads.js";
import { obey } from "../orders.js";

export interface CountedTask extends CountedRow {
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly directory: string;
}

export type CountedOrders = typeof ORDERS;

const PEERS = { a: "127.0.0.1:1", b: "127.0.0.1:2", c: "127.0.0.1:3" };
/** The cluster has so long for its election, and then again to become idle. */
const REST_MS = 3000;
const HEARTBEAT_MS = 100;
const WARM_UP_SHARE = 0.25;

const { build, directory, operation, place, callers, hasListener } = JSON.parse(process.argv[2] ?? "") as CountedTask;
// Node.js gives applications the CommonJS build, which also loads without the real event loop.
const require = createRequire(`${build}cjs/`);
const load = (name: string): unknown => require(fileURLToPath(entryPointIn(build, name, "default")));

// V8 counts only the blocks of code that it compiles after this.
const inspector = new Session();
inspector.connect();
await inspector.post("Profiler.enable");
await inspector.post("Profiler.startPreciseCoverage", { callCount: true, detailed: true });

const loop = new EventLoop();
const counts = zeroCounts();
replaceTimers(loop, counts);
replaceSockets(loop, counts);
replaceFiles(loop, counts);
replaceRandomness();
const thread = replaceThreads(loop, counts, loadWorkerCode());
const takeStatements = usesSqlite(operation)
  ? meterStatements(require("better-sqlite3") as typeof Driver)
  : (): Breakdown => ({});
const members = await loop.run(openCluster);

/** The folder of this file differs between releases. */
function loadWorkerCode(): string {
  const files = readdirSync(new URL("cjs", build), { recursive: true, encoding: "utf8" });
  const file = defined(
    files.find((path) => path.endsWith("worker-code.js")),
    `worker-code.js in ${build}`,
  );
  return (require(`./${file}`) as { workerCode: string }).workerCode;
}

/** Returns the members that have callers. */
async function openCluster(): Promise<Member[]> {
  const listener = hasListener === true && { reporter: (): void => undefined };
  // Comparing states paces itself by the time that its work takes, which is zero here.
  const open = (id: string, seed: number): Promise<Member> =>
    openMember(operation, load, { id, seed, peers: PEERS, dataDir: join(directory, id), compare: false, ...listener });
  const all = await Promise.all(Object.keys(PEERS).map(open));
  await loop.sleep(REST_MS);
  for (const { call } of all) await call(); // opens its session
  await loop.sleep(REST_MS);
  const leads = ({ metrics }: Member): number => Number(metrics.value.role === "leader");
  return all.sort((a, b) => leads(a) - leads(b)).slice(0, place === "spread" ? all.length : 1);
}

async function count({ calls }: { calls: number }): Promise<Costs> {
  Math.random = seededRandom(4711); // the same keys, however many numbers a build has drawn to start
  await loop.run(() => makeCalls(WARM_UP_SHARE * calls).then(catchUp));
  await inspector.post("Profiler.takePreciseCoverage"); // resets the counts
  takeStatements();
  Object.assign(counts, zeroCounts());

  const metered = await loop.run(async () => {
    const [startedAt, readHeap, readFiles] = [loop.now, meterHeap(), meterFiles()];
    await makeCalls(calls);
    const elapsedMs = loop.now - startedAt;
    await catchUp();
    return { "heap bytes": readHeap(), "virtual ms": elapsedMs, ...readFiles() };
  });
  const { result } = await inspector.post("Profiler.takePreciseCoverage");
  const [steps, statements] = [countSteps([thread, ...loadedScripts()], result), takeStatements()];
  return {
    steps,
    statements,
    counts: { ...counts, ...metered, steps: totalOf(steps), statements: totalOf(statements) },
  };
}

/** Each call comes from a task of its own, as from a request. A call that fails ends the program. */
async function makeCalls(left: number): Promise<void> {
  const run = async ({ call }: Member): Promise<void> => {
    while ((left -= 1) >= 0) {
      await loop.sleep(0);
      await call();
    }
  };
  await Promise.all(members.flatMap((member) => Array.from({ length: callers / members.length }, () => run(member))));
}

/** A member without callers applies its entries at the next heartbeat. Otherwise, chance would decide if that is counted. */
async function catchUp(): Promise<void> {
  if (place !== "spread") await loop.sleep(HEARTBEAT_MS);
}

/** The build and its dependencies. The benchmark's own files are ES modules, so they are not among them. */
function loadedScripts(): Script[] {
  return Object.keys(require.cache)
    .filter((path) => /\.c?js$/.test(path))
    .map((path) => ({ url: pathToFileURL(path).href, source: readFileSync(path, "utf8") }));
}

const ORDERS = { count };

await obey(ORDERS);
