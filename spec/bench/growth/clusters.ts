// Test clusters for the cases. By default they have one member, which compares nothing, and whose calls don't time out.
import type { NoQueries, WithContext } from "../../../lib/index.js";
import type { DatabaseTransactions } from "../../../lib/open/sqlite/index.js";
import type {
  TestCluster,
  TestDatabases,
  TestDatabasesOptions,
  TestStores,
  TestStoresOptions,
} from "../../../lib/testing/index.js";
import { findFree } from "../../../lib/cli/cluster.js";
import { until } from "./loops.js";
import type { Rig } from "./rig.js";

export const NO_TIMEOUT_MS = 3_000_000;
export const PATIENT = { timeoutMs: NO_TIMEOUT_MS };
export const THREE = ["a", "b", "c"];
/** The option `node` of members that compare their states, as they do in production. */
export const COMPARING = { compare: {} };

const ALONE = { ids: ["a"], jumps: false };
const NODE = { compare: false, requestTimeoutMs: NO_TIMEOUT_MS } as const;

interface Opened<Cluster extends TestCluster<unknown>> {
  readonly cluster: Cluster;
  /** The first leader. */
  readonly store: Cluster["members"][number];
}

export function openStores<S, A, R = never, Q = NoQueries>(
  rig: Rig,
  options: WithContext<TestStoresOptions<S, A, R, Q>, S, A>,
): Promise<Opened<TestStores<S, A, R, Q>>>;
export function openStores<S, A, R = never, Q = NoQueries>(
  rig: Rig,
  // eslint-disable-next-line @typescript-eslint/unified-signatures -- a union would lose the types of a reducer's parameters
  options: TestStoresOptions<S, A, R, Q>,
): Promise<Opened<TestStores<S, A, R, Q>>>;
export async function openStores(rig: Rig, given: object): Promise<Opened<TestStores<unknown, unknown>>> {
  const options = given as TestStoresOptions<unknown, unknown>;
  const node = { ...NODE, ...options.node };
  const cluster = await rig.library.testing.openTestStores({ ...ALONE, ...options, node });
  rig.atEnd(() => cluster.close());
  return { cluster, store: await cluster.leader() };
}

export async function openDatabases<T extends DatabaseTransactions, Q = NoQueries>(
  rig: Rig,
  options: TestDatabasesOptions<T, Q>,
): Promise<Opened<TestDatabases<T, Q>>> {
  const node = { ...NODE, ...options.node };
  const cluster = await rig.library.testing.openTestDatabases<T, Q>({ ...ALONE, ...options, node });
  rig.atEnd(() => cluster.close());
  return { cluster, store: await cluster.leader() };
}

/** The option `node` of a sole member with real files, threads and time. */
export async function nodeOnFiles(rig: Rig) {
  const [port = NaN] = await findFree(1);
  return { id: "a", peers: { a: `127.0.0.1:${port}` }, dataDir: `${rig.emptyDirectory()}/data` };
}

interface VirtualTime {
  advance(ms: number): Promise<unknown>;
}

/** Lets virtual time pass until the work has ended. */
export async function finish<T>(time: VirtualTime, work: Promise<T>, stepMs = 10): Promise<T> {
  let hasEnded = false;
  const watched = Promise.allSettled([work]).then(() => (hasEnded = true));
  await advanceUntil(time, () => hasEnded, stepMs);
  await watched;
  return await work;
}

export function advanceUntil(time: VirtualTime, isDone: () => boolean, stepMs = 1000): Promise<void> {
  return until(isDone, () => time.advance(stepMs));
}
