import { closeSync, openSync, rmSync, writeSync } from "node:fs";
import { join } from "node:path";
import { findFree } from "../../lib/cli/cluster.js";
import { type Clock, type RaftMetrics, systemClock, waitFor } from "../../lib/index.js";
import {
  type DatabaseOptions,
  type DatabaseStore,
  type DatabaseTransactions,
  openDatabase,
} from "../../lib/open/sqlite/index.js";
import { defined } from "../support/defined.js";
import { scratchDirectories } from "./support.js";

export type Options = DatabaseOptions;
type Program<T extends DatabaseTransactions, Q> = Omit<DatabaseOptions<T, Q>, "node">;
export type { Context } from "../../lib/open/sqlite/index.js";

/** Only a lone member can't lose an election to a busy machine. */
const QUICK = { electionTimeoutMinMs: 150, electionTimeoutMaxMs: 300, heartbeatIntervalMs: 30 };
/** A busy machine must not turn a wait into a failure. */
export const PATIENT = { timeoutMs: 300_000 };

/** The members of one cluster, with real files and TCP. */
export class Members {
  private readonly running = new Map<string, { stop(): Promise<void> }>();

  constructor(
    private readonly directory: string,
    readonly peers: Readonly<Record<string, string>>,
  ) {}

  nodeOf(id: string) {
    const { directory, peers } = this;
    const timing = { ...(Object.keys(peers).length === 1 && QUICK), requestTimeoutMs: PATIENT.timeoutMs };
    return { id, peers, dataDir: join(directory, id), isolate: false, ...timing };
  }

  fileOf(id: string): string {
    return join(this.directory, id, "state/db.sqlite");
  }

  /** Stops the member first, if it runs. */
  open<T extends DatabaseTransactions, Q>(id: string, program: Program<T, Q>, node: Partial<Options["node"]> = {}) {
    return this.start(id, () => openDatabase<T, Q>({ ...program, node: { ...this.nodeOf(id), ...node } }));
  }

  async openAll<T extends DatabaseTransactions, Q>(program: Program<T, Q>, node: Partial<Options["node"]> = {}) {
    const ids = Object.keys(this.peers);
    await this.stop(...ids);
    const stores = await Promise.all(ids.map((id) => this.open(id, program, node)));
    return stores as [DatabaseStore<T, Q>, DatabaseStore<T, Q>, DatabaseStore<T, Q>];
  }

  async start<S extends { stop(): Promise<void> }>(id: string, open: () => Promise<S>): Promise<S> {
    await this.stop(id);
    const store = await open();
    this.running.set(id, store);
    return store;
  }

  async stop(...ids: string[]): Promise<void> {
    await Promise.all(ids.flatMap((id) => this.running.get(id)?.stop() ?? []));
    for (const id of ids) this.running.delete(id);
  }

  /** Stops a member, and takes its disk away. */
  async wipe(id: string): Promise<void> {
    await this.stop(id);
    rmSync(join(this.directory, id), { recursive: true });
  }
}

/** Returns a function that makes clusters. Their members stop after each test, and their warnings go to `warnings`. */
export function clusters(): { (...ids: string[]): Promise<Members>; readonly warnings: string[] } {
  const emptyDirectory = scratchDirectories();
  const all: Members[] = [];
  const warnings: string[] = [];
  let spy: jest.SpyInstance;
  beforeEach(() => {
    warnings.length = 0;
    spy = jest.spyOn(process, "emitWarning").mockImplementation((message, options, code?: string) => {
      warnings.push(`${(options as { code?: string } | undefined)?.code ?? code}: ${String(message)}`);
    });
  });
  afterEach(async () => {
    await Promise.all(all.splice(0).map((members) => members.stop(...Object.keys(members.peers))));
    spy.mockRestore();
  });
  const create = async (...ids: string[]): Promise<Members> => {
    const ports = await findFree(ids.length);
    const peers = Object.fromEntries(ids.map((id, at) => [id, `127.0.0.1:${defined(ports[at])}`]));
    return defined(all[all.push(new Members(emptyDirectory(), peers)) - 1]);
  };
  return Object.assign(create, { warnings });
}

export function clockAhead(ms: number): Clock {
  return { ...systemClock, wallTime: () => Date.now() + ms };
}

type Watched = DatabaseStore["node"];

export function until({ node }: { node: Pick<Watched, "metrics"> }, isWanted: (metrics: RaftMetrics) => boolean) {
  return waitFor(node, isWanted, PATIENT);
}

/** Makes a member the leader. A transfer fails as long as the member is behind, or no leader is known. */
export async function lead(member: { node: Pick<Watched, "id" | "metrics" | "transferLeadership"> }): Promise<void> {
  const { node } = member;
  while (node.metrics.value.leadership?.established !== true) {
    const { leaderId } = await until(member, (now) => now.leaderId !== null);
    if (leaderId === node.id) await until(member, (now) => now.leadership?.established !== false);
    else await node.transferLeadership(node.id).catch(() => undefined);
  }
}

/** Stops a member, and overwrites a page of its database. */
export async function damage(members: Members, id: string): Promise<void> {
  await members.stop(id);
  const file = openSync(members.fileOf(id), "r+");
  writeSync(file, new Uint8Array(4096), 0, 4096, 50 * 4096);
  closeSync(file);
}

/** From then on, an empty member needs a copy of the database. */
export async function dropLog({ node }: { node: Pick<Watched, "takeSnapshot" | "compactLog" | "metrics"> }) {
  const { index } = (await node.takeSnapshot()).last;
  node.compactLog(index);
  await until({ node }, ({ compacted }) => compacted.index >= index);
}
