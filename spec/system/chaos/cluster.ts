import { join } from "node:path";
import {
  type Exit,
  exitText,
  findFree,
  leaderOf,
  LocalCluster,
  type NodePlan,
  type NodeProcess,
} from "../../../lib/cli/cluster.js";
import type { HttpClient } from "../../../lib/cli/http-client.js";
import { shortMessageOf } from "../../../lib/cli/terminal.js";
import type { NodeInfo } from "../../../lib/core/configuration.js";
import { HTTP_LABEL } from "../../../lib/base/address-text.js";
import type { Finding } from "./comparisons.js";
import type { DatabaseAnswer, DatabaseOrder } from "./database-host.js";
import type { Guard } from "./guard.js";
import type { Excuse } from "./hand-overs.js";
import type { Network } from "./network.js";
import type { ChildAnswer, ChildMessage, ChildOptions, ChildOrder } from "./node.js";
import type { SessionAnswer, SessionWrite } from "./sessions.js";
import type { JobRecord } from "./store-checks.js";
import type { StoreAnswer, StoreOrder } from "./store-host.js";
import { sendTo } from "./send-to.js";

interface ChaosClusterParts {
  readonly plan: MemberPlan;
  readonly nodes: number;
  /** The script that runs a node. */
  readonly script: string;
  readonly network: Network;
  readonly guard: Guard;
  readonly client: HttpClient;
  /** Called with a sentence when a process ends unexpectedly. */
  readonly onDied: (sentence: string) => void;
  readonly onRecord: (record: JobRecord) => void;
  readonly onLag: (lag: Excuse) => void;
  readonly onFinding: (finding: Finding) => void;
}

/** The current members and their processes. Each process is behind a proxy. */
export class ChaosCluster {
  readonly #parts: ChaosClusterParts;
  readonly #processes: LocalCluster;
  #members: readonly ChaosMember[];
  /** Nodes whose process is allowed to end. */
  readonly #mayExit = new Set<string>();
  /** Callbacks for the answers of the processes, by request. */
  readonly #answers = new Map<number, (answer: ChildAnswer) => void>();
  #requests = 0;

  constructor(parts: ChaosClusterParts) {
    this.#parts = parts;
    this.#members = parts.plan.founders(parts.nodes);
    this.#processes = new LocalCluster(this.#members, parts.script, (process, exit) => this.#ended(process, exit));
  }

  get members(): readonly ChaosMember[] {
    return this.#members;
  }

  /** The ids of all running processes. */
  get pids(): readonly number[] {
    return this.#processes.running.flatMap(({ pid }) => pid ?? []);
  }

  get plan(): MemberPlan {
    return this.#parts.plan;
  }

  get guard(): Guard {
    return this.#parts.guard;
  }

  async start(): Promise<void> {
    for (const member of this.#members) await this.#connect(member);
    await Promise.all(this.#members.map((member) => this.run(member)));
  }

  /**
   * Starts the member's process. Resolves once it serves HTTP. From then on, the process must not end by itself.
   * @throws {CliError} if it ends first.
   */
  async run(member: ChaosMember): Promise<void> {
    this.#mayExit.add(member.id);
    const ready = this.#processes.startMember(member);
    const process = this.#processes.processOf(member.id);
    if (process.pid !== null) this.#parts.guard.watch(process.pid);
    process.child.on("message", (message) => {
      const answer = message as ChildMessage;
      if (answer.type === "record") this.#parts.onRecord(answer.record);
      else if (answer.type === "lag") this.#parts.onLag(answer.lag);
      else if (answer.type === "finding") this.#parts.onFinding(answer.finding);
      else if (answer.type !== "ready") this.#answers.get(answer.request)?.(answer);
    });
    await ready;
    this.#mayExit.delete(member.id);
  }

  /** Allows the member's process to end by itself. */
  allowExit(member: ChaosMember): void {
    this.#mayExit.add(member.id);
  }

  /**
   * Starts the member's process, which may end by itself. Resolves with null once it serves HTTP, or with the reason if
   * it ends first.
   */
  async tryRun(member: ChaosMember): Promise<string | null> {
    try {
      await this.run(member);
      this.allowExit(member);
      return null;
    } catch (error) {
      return shortMessageOf(error);
    }
  }

  /** Starts a node that the cluster has not added yet. */
  async join(member: ChaosMember): Promise<void> {
    await this.#connect(member);
    await this.run(member);
    this.#members = [...this.#members, member];
  }

  /** Removes a stopped node from the list of members. */
  async forget(member: ChaosMember): Promise<void> {
    this.#members = this.#members.filter(({ id }) => id !== member.id);
    await this.#parts.network.remove(member.id);
    this.#parts.plan.release(member);
  }

  /** Sends SIGKILL. Resolves once the process has ended. */
  async kill(member: ChaosMember): Promise<void> {
    this.#mayExit.add(member.id);
    const process = this.#processes.processOf(member.id);
    process.kill();
    await process.exited;
  }

  /** Sends SIGTERM. Resolves with null if the process stopped without an error, or else with a sentence. */
  async stop(member: ChaosMember, deadlineMs: number): Promise<string | null> {
    this.#mayExit.add(member.id);
    const process = this.#processes.processOf(member.id);
    process.child.kill("SIGTERM");
    const { wasKilled, ...exit } = await process.exitWithin(deadlineMs);
    if (wasKilled) return `node ${member.id} did not stop within ${deadlineMs} ms of SIGTERM`;
    return exit.code === 0 ? null : `node ${member.id} ${exitText(exit)} after SIGTERM`;
  }

  signal(member: ChaosMember, signal: "SIGSTOP" | "SIGCONT"): void {
    this.#processes.processOf(member.id).child.kill(signal);
  }

  /** Resolves when the process ends. */
  exited(member: ChaosMember): Promise<Exit> {
    return this.#processes.processOf(member.id).exited;
  }

  tell(member: ChaosMember, order: ChildOrder): void {
    sendTo(this.#processes.processOf(member.id), order);
  }

  /** Returns the difference between the node's metrics and the fold of its events; null if they are equal. */
  async foldDifference(member: ChaosMember): Promise<string | null> {
    const answer = await this.#request(member, (request) => ({ type: "fold", request }));
    return answer.type === "folded"
      ? answer.difference
      : answer.type === "ended"
        ? `its process ${exitText(answer.exit)}`
        : "the process sent another answer";
  }

  /** Writes through the session in the member's process. */
  async writeBySession(member: ChaosMember, write: SessionWrite): Promise<SessionAnswer> {
    const answer = await this.#request(member, (request) => ({ type: "write", request, write }));
    return answer.type === "written"
      ? answer.answer
      : { answer: { type: "unknown", why: "session: the node's process ended" }, resent: 0 };
  }

  async askStore(member: ChaosMember, order: StoreOrder): Promise<StoreAnswer> {
    const answer = await this.#request(member, (request) => ({ type: "store", request, order }));
    return answer.type === "stored" ? answer.answer : { type: "unknown", why: "the node's process ended" };
  }

  async askDatabase(member: ChaosMember, order: DatabaseOrder): Promise<DatabaseAnswer> {
    const answer = await this.#request(member, (request) => ({ type: "database", request, order }));
    return answer.type === "database" ? answer.answer : { type: "unknown", why: "the node's process ended" };
  }

  /** Resolves with the answer of the member's process, or with its exit if it ends first. */
  async #request(
    member: ChaosMember,
    orderOf: (request: number) => ChildOrder,
  ): Promise<ChildAnswer | { readonly type: "ended"; readonly exit: Exit }> {
    const process = this.#processes.processOf(member.id);
    const request = (this.#requests += 1);
    const answered = new Promise<ChildAnswer>((resolve) => this.#answers.set(request, resolve));
    sendTo(process, orderOf(request));
    const answer = await Promise.race([answered, process.exited.then((exit) => ({ type: "ended" as const, exit }))]);
    this.#answers.delete(request);
    return answer;
  }

  /** The leader that has a quorum; null if there is none. */
  async leader(): Promise<ChaosMember | null> {
    const found = await leaderOf(this.#parts.client, this.#members);
    return this.#members.find(({ id }) => id === found?.member.id) ?? null;
  }

  /** Kills every process. No process can be started after that. */
  async close(): Promise<void> {
    for (const { id } of this.#members) this.#mayExit.add(id);
    await this.#processes.kill();
  }

  async #connect(member: ChaosMember): Promise<void> {
    const { network } = this.#parts;
    await network.add(member.id, member.proxyPort, member.raftPort);
    await network.addSide(member.id, member.storeProxyPort, member.storePort);
    await network.addSide(member.id, member.databaseProxyPort, member.databasePort);
  }

  #ended(process: NodeProcess, exit: Exit): void {
    if (process.pid !== null) this.#parts.guard.forget(process.pid);
    const { id, logFile } = process.member;
    if (!this.#mayExit.has(id)) this.#parts.onDied(`node ${id} ${exitText(exit)} unexpectedly; its log is ${logFile}`);
  }
}

/** A node that its peers reach through a proxy. */
export interface ChaosMember extends NodePlan {
  readonly proxyPort: number;
  readonly storeDir: string;
  readonly storePort: number;
  readonly storeProxyPort: number;
  readonly storeHttpPort: number;
  /** The address under which the peers know the store's node. */
  readonly storeAddress: string;
  readonly databasePort: number;
  readonly databaseProxyPort: number;
  readonly databaseAddress: string;
}

interface Ports {
  readonly proxy: number;
  readonly raft: number;
  readonly http: number;
  readonly store: number;
  readonly storeProxy: number;
  readonly storeHttp: number;
  readonly database: number;
  readonly databaseProxy: number;
}

const CLUSTER_ID = "rxraft-chaos";
const HOST = "127.0.0.1";
/** More ports than nodes, so that a new node never gets the port of a node that is down. */
const SPARE = 4;
/** Small, so that snapshots are taken, sent and restored all the time. */
const SNAPSHOT_ENTRIES = 500;
const KEEP_ENTRIES = 100;
const EVENT_BUFFER = 65_536;

/** Assigns names, ports and directories to nodes. */
export class MemberPlan {
  readonly directory: string;
  readonly #ports: Ports[];
  readonly #portsOf = new Map<string, Ports>();
  #count = 0;

  private constructor(directory: string, ports: Ports[]) {
    this.directory = directory;
    this.#ports = ports;
  }

  /** Looks for free ports. @param directory of all nodes' data and logs. */
  static async open(directory: string, nodes: number): Promise<MemberPlan> {
    const free = await findFree(8 * (nodes + SPARE));
    const ports = Array.from({ length: nodes + SPARE }, (_, i) => ({
      proxy: free[8 * i] ?? 0,
      raft: free[8 * i + 1] ?? 0,
      http: free[8 * i + 2] ?? 0,
      store: free[8 * i + 3] ?? 0,
      storeProxy: free[8 * i + 4] ?? 0,
      storeHttp: free[8 * i + 5] ?? 0,
      database: free[8 * i + 6] ?? 0,
      databaseProxy: free[8 * i + 7] ?? 0,
    }));
    return new MemberPlan(directory, ports);
  }

  /** The nodes of the new cluster. */
  founders(count: number): readonly ChaosMember[] {
    const planned = Array.from({ length: count }, () => this.#next());
    return planned.map(([id, ports]) => this.#member(id, ports, planned));
  }

  /** A node that waits to be added. */
  joiner(): ChaosMember {
    const [id, ports] = this.#next();
    return this.#member(id, ports, null);
  }

  /** The node's addresses, as the cluster's configuration lists them. */
  infoOf(member: ChaosMember): NodeInfo {
    return infoOf({ proxy: member.proxyPort, http: member.httpPort });
  }

  /** Frees the ports of a node that was removed. */
  release({ id }: ChaosMember): void {
    const ports = this.#portsOf.get(id);
    this.#portsOf.delete(id);
    if (ports !== undefined) this.#ports.push(ports);
  }

  #next(): [id: string, ports: Ports] {
    const ports = this.#ports.shift();
    if (ports === undefined) throw new Error("there are no ports left for another node");
    this.#count += 1;
    const id = `n${this.#count}`;
    this.#portsOf.set(id, ports);
    return [id, ports];
  }

  #member(id: string, ports: Ports, founders: readonly (readonly [string, Ports])[] | null): ChaosMember {
    const peersBy = <T>(entryOf: (ports: Ports) => T): Record<string, T> | null =>
      founders && Object.fromEntries(founders.map(([founder, its]) => [founder, entryOf(its)]));
    const dataDir = join(this.directory, id);
    const options: ChildOptions = {
      id,
      clusterId: CLUSTER_ID,
      peers: peersBy(infoOf),
      listen: `${HOST}:${ports.raft}`,
      httpPort: ports.http,
      dataDir,
      eventBuffer: EVENT_BUFFER,
      snapshotEntries: SNAPSHOT_ENTRIES,
      keepEntries: KEEP_ENTRIES,
      store: {
        id,
        peers: peersBy(storeAddressOf),
        listen: `${HOST}:${ports.store}`,
        dataDir: `${dataDir}-store`,
        httpPort: ports.storeHttp,
      },
      database: {
        id,
        peers: peersBy(databaseAddressOf),
        listen: `${HOST}:${ports.database}`,
        dataDir: join(dataDir, "database"), // on the disk that the faults fill
        sinkDir: this.directory,
      },
    };
    return {
      id,
      raftPort: ports.raft,
      httpPort: ports.http,
      proxyPort: ports.proxy,
      storeDir: options.store.dataDir,
      storePort: ports.store,
      storeProxyPort: ports.storeProxy,
      storeHttpPort: ports.storeHttp,
      storeAddress: storeAddressOf(ports),
      databasePort: ports.database,
      databaseProxyPort: ports.databaseProxy,
      databaseAddress: databaseAddressOf(ports),
      url: `http://${HOST}:${ports.http}`,
      args: [JSON.stringify(options)],
      dataDir,
      logFile: join(this.directory, `${id}.log`),
    };
  }
}

function storeAddressOf({ storeProxy }: Ports): string {
  return `${HOST}:${storeProxy}`;
}

function databaseAddressOf({ databaseProxy }: Ports): string {
  return `${HOST}:${databaseProxy}`;
}

function infoOf({ proxy, http }: Pick<Ports, "proxy" | "http">): NodeInfo {
  return { address: `${HOST}:${proxy}`, metadata: { [HTTP_LABEL]: `${HOST}:${http}` } };
}
