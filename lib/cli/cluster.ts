import { type ChildProcess, spawn } from "node:child_process";
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, renameSync, statSync } from "node:fs";
import { createServer } from "node:net";
import { dirname, join } from "node:path";
import { systemClock } from "../base/ports.js";
import { pause } from "../base/waits.js";
import type { RaftMetrics } from "../events/metrics.js";
import { addressText } from "./addresses.js";
import type { HttpClient } from "./http-client.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";

const LOOPBACK = "127.0.0.1";

/** Everything that is needed to start a node process on 127.0.0.1. */
export interface NodePlan {
  readonly id: string;
  readonly raftPort: number;
  readonly httpPort: number;
  /** `http://host:port`. */
  readonly url: string;
  /** The arguments for the `rxraft` script. They also work for starting the node by hand. */
  readonly args: readonly string[];
  readonly dataDir: string;
  readonly logFile: string;
  /** A command that wraps the node's command line, such as `nice -n 5`. Default: none. */
  readonly launcher?: readonly string[];
}

interface PlanOptions {
  readonly dataDir: string;
  readonly clusterId: string;
  readonly extraArgs?: readonly string[];
}

/** Plans three nodes a, b and c of a new cluster, with a Raft port and an HTTP port for each. */
export function planCluster(
  options: PlanOptions & { readonly raftPorts: readonly number[]; readonly httpPorts: readonly number[] },
): readonly NodePlan[] {
  const places = ["a", "b", "c"].map((id, i) => [id, options.raftPorts[i] ?? 0, options.httpPorts[i] ?? 0] as const);
  const peers = places.map(([id, raft, http]) => `${id}=${LOOPBACK}:${raft}/${http}`).join(",");
  return places.map(([id, raft, http]) => planMember(options, id, raft, http, ["--peers", peers]));
}

/** Plans a node that waits until it is added to an existing cluster. */
export function planJoiner(options: PlanOptions, id: string, raftPort: number, httpPort: number): NodePlan {
  return planMember(options, id, raftPort, httpPort, ["--join", "--listen", `${LOOPBACK}:${raftPort}`]);
}

function planMember(
  { dataDir, clusterId, extraArgs = [] }: PlanOptions,
  id: string,
  raftPort: number,
  httpPort: number,
  place: readonly string[],
): NodePlan {
  const nodeDir = (dataDir.startsWith("./") ? "./" : "") + join(dataDir, id); // `./` keeps a path literal
  const http = addressText({ host: LOOPBACK, port: httpPort });
  const access = ["--http", http, "--trust-loopback"];
  return {
    id,
    raftPort,
    httpPort,
    url: `http://${http}`,
    dataDir: nodeDir,
    logFile: join(dataDir, `${id}.log`),
    args: ["serve", "--id", id, "--cluster-id", clusterId, ...place, ...access, "--data", nodeDir, ...extraArgs],
  };
}

/** Starts and stops the node processes of a local cluster. */
export class LocalCluster {
  readonly #processes = new Map<string, NodeProcess>();
  #isKilled = false;

  constructor(
    readonly members: readonly NodePlan[],
    /** The path of the `rxraft` script. Each node process runs this script. */
    private readonly script: string,
    /** Called whenever a process ends. */
    private readonly onExit: (process: NodeProcess, exit: Exit) => void = () => undefined,
  ) {}

  /** The processes that have not ended. */
  get running(): readonly NodeProcess[] {
    return [...this.#processes.values()].filter(({ exit }) => exit === null);
  }

  processOf(id: string): NodeProcess {
    const process = this.#processes.get(id);
    if (process === undefined) throw new Error(`node ${id} was never started`);
    return process;
  }

  /** Starts every member. Resolves when all members serve HTTP. If a member fails to start, kills the others. */
  async start(): Promise<void> {
    try {
      await Promise.all(this.members.map((member) => this.startMember(member)));
    } catch (error) {
      await this.kill();
      throw error;
    }
  }

  /** Starts or restarts one member. Resolves when it serves HTTP. */
  async startMember(member: NodePlan): Promise<void> {
    if (this.#isKilled) throw new Error("the cluster was killed");
    const process = new NodeProcess(member, this.script);
    this.#processes.set(member.id, process);
    void process.exited.then((exit) => this.onExit(process, exit));
    await process.ready();
  }

  /** Stops every process, and kills any process that is still running after `deadlineMs`. */
  stop(deadlineMs: number): Promise<readonly (Exit & { readonly id: string; readonly wasKilled: boolean })[]> {
    return Promise.all(
      this.running.map(async (process) => ({ id: process.member.id, ...(await process.stop(deadlineMs)) })),
    );
  }

  /** Kills every process. No member can be started again. */
  async kill(): Promise<void> {
    this.#isKilled = true;
    for (const process of this.running) process.kill();
    await Promise.all([...this.#processes.values()].map(({ exited }) => exited));
  }
}

/** The response to `GET /state.json`. */
export interface StateReport {
  readonly index: number;
  readonly keys: number;
  readonly bytes: number;
  readonly sha256: string;
}

export async function metricsOf(client: HttpClient, member: NodePlan): Promise<RaftMetrics> {
  return (await jsonOf(client, `${member.url}/metrics.json`)) as RaftMetrics;
}

export async function stateOf(client: HttpClient, member: NodePlan): Promise<StateReport> {
  return (await jsonOf(client, `${member.url}/state.json`)) as StateReport;
}

async function jsonOf(client: HttpClient, url: string): Promise<unknown> {
  const { status, body } = await client.send("GET", url);
  if (status !== 200) throw new Error(`${url} answered with status ${status}`);
  return JSON.parse(body.toString());
}

/**
 * Returns the leader and its term, or null if there is no leader. Ignores a leader until it has committed an entry of
 * its own term. If several members claim to lead, the highest term wins.
 */
export async function leaderOf(
  client: HttpClient,
  members: readonly NodePlan[],
): Promise<{ readonly member: NodePlan; readonly term: number } | null> {
  const answers = await Promise.all(
    members.map(async (member) => ({ member, metrics: await metricsOf(client, member).catch(() => null) })),
  );
  let leader: { member: NodePlan; term: number } | null = null;
  for (const { member, metrics } of answers) {
    if (metrics?.leadership?.established === true && metrics.term > (leader?.term ?? 0))
      leader = { member, term: metrics.term };
  }
  return leader;
}

/** Resolves when the member can serve requests. @throws {Error} when the signal aborts first. */
export async function untilReady(client: HttpClient, member: NodePlan, signal: AbortSignal): Promise<void> {
  const isReady = async (): Promise<true | null> =>
    (await client.send("GET", `${member.url}/readyz`).catch(() => null))?.status === 200 ? true : null;
  await poll(isReady, signal, `node ${member.id} to be ready`);
}

const POLL_MS = 25;

/**
 * Calls `ask` until it resolves with a value other than null.
 * @throws {Error} when the signal aborts first. The message names the `goal`.
 */
export async function poll<T>(ask: () => Promise<T | null>, signal: AbortSignal, goal: string): Promise<T> {
  for (;;) {
    if (signal.aborted) throw new Error(`gave up waiting for ${goal}`, { cause: signal.reason });
    const answer = await ask();
    if (answer !== null) return answer;
    await pause(POLL_MS, systemClock);
  }
}

/** @throws {CliError} when a port can't be used. The message suggests choosing other ports with `option`. */
export async function requireFree(ports: readonly number[], protocol: string, option: string): Promise<void> {
  for (const port of ports) {
    const problem = await tryListen(port);
    if (problem !== null)
      throw new CliError(
        `can't use the ${protocol} port ${port} on ${LOOPBACK} (${problem}); stop the other process, or choose three other ports with ${option} <first>`,
        EXIT.usage,
      );
  }
}

/**
 * The range that `findFree` searches. It lies below Linux's ephemeral ports, so that an outgoing connection can't take
 * a node's port while the node restarts.
 */
const FIRST_PORT = 10_000;
const LAST_PORT = 32_000;

/** Finds free ports, starting at a random one. */
export async function findFree(count: number): Promise<number[]> {
  const ports: number[] = [];
  const range = LAST_PORT - FIRST_PORT;
  const start = Math.floor(Math.random() * range);
  for (let i = 0; ports.length < count && i < range; i += 1) {
    const port = FIRST_PORT + ((start + i) % range);
    if ((await tryListen(port)) === null) ports.push(port);
  }
  if (ports.length < count)
    throw new CliError(`only ${ports.length} ports of ${LOOPBACK} are free; ${count} are needed`);
  return ports;
}

/** Resolves with the reason why the port can't be used, or with null when it is free. */
export function tryListen(port: number): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", (error) => resolve(shortMessageOf(error)));
    server.listen(port, LOOPBACK, () => server.close(() => resolve(null)));
  });
}

/** A log file above this size is renamed to `<file>.old` at the next start. */
const MAX_LOG_BYTES = 8 * 1024 * 1024;

/** How a process ended. Both fields are null when it could not be started. */
export interface Exit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
}

/**
 * A node in its own process. The process has its own process group, so Ctrl-C at the terminal reaches only the parent.
 * When the parent dies, the node shuts down cleanly.
 */
export class NodeProcess {
  readonly child: ChildProcess;
  readonly exited: Promise<Exit>;
  /** How the process ended; null while it runs. */
  exit: Exit | null = null;

  constructor(
    readonly member: Pick<NodePlan, "id" | "args" | "logFile" | "launcher">,
    /** The path of the `rxraft` script. */
    readonly script: string,
  ) {
    const log = openLog(member.logFile);
    const [file = process.execPath, ...args] = [...(member.launcher ?? []), process.execPath, script, ...member.args];
    const env = { ...process.env, RXRAFT_SECRET: undefined }; // it is meant for another cluster
    this.child = spawn(file, args, { env, stdio: ["ignore", log, log, "ipc"], detached: true, windowsHide: true });
    closeSync(log);
    this.exited = new Promise((resolve) => {
      const end = (exit: Exit): void => {
        this.exit ??= exit;
        resolve(this.exit);
      };
      this.child.once("exit", (code, signal) => end({ code, signal }));
      this.child.once("error", () => end({ code: null, signal: null }));
    });
  }

  get pid(): number | null {
    return this.child.pid ?? null;
  }

  /** Resolves when the node serves HTTP. @throws {CliError} quoting the log file, if the process ends first. */
  async ready(): Promise<void> {
    const isReady = new Promise<null>((resolve) =>
      this.child.on("message", (message) => {
        if ((message as { type?: unknown } | null)?.type === "ready") resolve(null);
      }),
    );
    const exit = await Promise.race([isReady, this.exited]);
    if (exit === null) return;
    const { id, logFile } = this.member;
    throw new CliError(
      `node ${id} ${exitText(exit)} before it was ready; the end of ${logFile}:\n${tailOf(logFile, 5)}`,
    );
  }

  /**
   * Asks the process to stop by closing its IPC channel, and kills it if it still runs after `deadlineMs`. SIGTERM would
   * not do: on Windows, it ends a process at once.
   */
  stop(deadlineMs: number): Promise<Exit & { readonly wasKilled: boolean }> {
    if (this.child.connected) this.child.disconnect();
    return this.exitWithin(deadlineMs);
  }

  /** Waits for the process to end, and kills it after `deadlineMs`. */
  async exitWithin(deadlineMs: number): Promise<Exit & { readonly wasKilled: boolean }> {
    let wasKilled = false;
    const timer = setTimeout(() => {
      wasKilled = true;
      this.kill();
    }, deadlineMs);
    const exit = await this.exited;
    clearTimeout(timer);
    return { ...exit, wasKilled };
  }

  /** Sends SIGKILL. The process ends at once, without any clean-up. */
  kill(): void {
    this.child.kill("SIGKILL");
  }
}

/** Describes how a process ended, such as `was ended by SIGKILL`. The caller prepends the name of the process. */
export function exitText({ code, signal }: Exit): string {
  if (signal !== null) return `was ended by ${signal}`;
  return code === null ? "could not be started" : `ended with code ${code}`;
}

/** The last lines of a file, indented; empty when there is no file. */
export function tailOf(file: string, lines: number): string {
  if (!existsSync(file)) return "";
  const all = readFileSync(file, "utf8").trimEnd().split("\n");
  return all
    .slice(-lines)
    .map((line) => `  ${line}`)
    .join("\n");
}

function openLog(file: string): number {
  makeFolder(dirname(file));
  if (existsSync(file) && statSync(file).size > MAX_LOG_BYTES) renameSync(file, `${file}.old`);
  return openSync(file, "a");
}

/** Creates a folder and its parents. `recursive: true` would loop for ever in a file system such as /proc. */
export function makeFolder(folder: string): void {
  if (existsSync(folder)) return;
  if (dirname(folder) !== folder) makeFolder(dirname(folder));
  try {
    mkdirSync(folder, { mode: 0o700 });
  } catch (error) {
    if (existsSync(folder)) return; // another process has created it meanwhile
    throw new CliError(`can't create ${folder} (${shortMessageOf(error)}); choose another directory with --data`);
  }
}
