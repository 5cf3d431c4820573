import { mkdirSync, mkdtempSync, renameSync } from "node:fs";
import { join } from "node:path";
import { EXIT } from "../../../lib/cli/terminal.js";
import type { RaftMetrics } from "../../../lib/index.js";
import type { MembersReport } from "../../../lib/ops/http/member-report.js";
import { EXAMPLE_TOKEN } from "../../package/docs/user-project.js";
import { type Copy, lineOf } from "../../package/examples/copy.js";
import { Child, type ProcessEnd } from "../../support/child.js";
import { defined } from "../../support/defined.js";
import { ask } from "../../support/http-request.js";
import { reservePorts } from "../../support/ports.js";
import { startProxy } from "../../support/proxies.js";
import type { Patience } from "./patience.js";
import { PAY_WITHIN_MS, type StateKind, writeReleases } from "./releases.js";

/** The addresses of a machine. */
export interface Place {
  readonly raft: string;
  readonly http: string;
}

interface ServiceParts {
  readonly copy: Copy;
  readonly kind: StateKind;
  readonly patience: Patience;
  readonly webhookUrl: string;
  readonly atEnd: (cleanUp: () => unknown) => void;
}

const PLACES = 8;

/** The processes of a service behind HAProxy, and the tools of its operator. */
export class Service {
  /** What `PEERS` says at the next start. */
  readonly peers = new Map<string, Place>();
  readonly running = new Map<string, Child>();
  /** The processes that have run in the current history. */
  processes: Child[] = [];
  release = 0;
  readonly #scripts: readonly string[];
  readonly #directory: string;
  readonly #mayReportDifference = new Set<Child>();
  #movedAside = 0;

  static async open(parts: ServiceParts): Promise<Service> {
    const addresses = (await reservePorts(2 * PLACES)).map((port) => `127.0.0.1:${port}`);
    const places = addresses.splice(PLACES).map((raft, at) => ({ raft, http: defined(addresses[at]) }));
    const origins = places.map(({ http }) => `http://${http}`);
    return new Service(parts, places, await startProxy("HAProxy", origins, parts.atEnd, "/raft/healthz"));
  }

  /** @param url leads to the root of any member. */
  private constructor(
    private readonly parts: ServiceParts,
    private readonly places: readonly Place[],
    readonly url: string,
  ) {
    const { copy, kind, atEnd } = parts;
    this.#directory = mkdtempSync(join(this.project, "service-"));
    this.#scripts = writeReleases(copy.directory, this.#directory, kind);
    mkdirSync(this.pathOf("data"));
    atEnd(() => this.kill(...this.running.keys()));
  }

  get kind(): StateKind {
    return this.parts.kind;
  }

  /** The directory whose `node_modules` has rxraft. */
  get project(): string {
    return join(this.parts.copy.directory, "..");
  }

  pathOf(name: string): string {
    return join(this.#directory, name);
  }

  dataOf(id: string): string {
    return this.pathOf(`data/${id}`);
  }

  originOf(id: string): string {
    return `http://${defined(this.peers.get(id)).http}`;
  }

  /** Gives the members machines that no member has, for their next start. */
  place(...ids: string[]): void {
    const free = this.places.filter((place) => ![...this.peers.values()].includes(place));
    for (const id of ids) this.peers.set(id, defined(free.shift()));
  }

  /** The value of `--peers` and `--addresses`. */
  get peerList(): string {
    return [...this.peers].map(([id, { raft, http }]) => `${id}=${raft}/http://${http}/raft`).join();
  }

  /** Resolves once the processes listen. */
  async start(...ids: string[]): Promise<void> {
    const { patience } = this.parts;
    const start = async (id: string): Promise<void> => {
      const child = this.#spawn(id, this.release);
      this.running.set(id, child);
      this.processes.push(child);
      void child.ended.then(({ stderr }) => {
        if (this.running.get(id) === child) patience.fail(`${id} has ended by itself:\n${stderr}`);
      });
      await lineOf(child, /the page is at/);
    };
    await Promise.all(ids.map(start));
  }

  /** Resolves when the process has ended by itself. The members that run meanwhile may report its state. */
  startDiverging(id: string, release: number): Promise<ProcessEnd> {
    for (const child of this.running.values()) this.#mayReportDifference.add(child);
    return this.#spawn(id, release).ended;
  }

  #spawn(id: string, release: number): Child {
    const { copy, webhookUrl } = this.parts;
    const env = {
      PEERS: [...this.peers].map(([id, { raft, http }]) => `${id}=${raft}/${http.split(":")[1]}`).join(),
      PAY_WITHIN_MS: String(PAY_WITHIN_MS),
      RXRAFT_TOKEN: EXAMPLE_TOKEN,
      WEBHOOK_URL: webhookUrl,
    };
    return copy.start(defined(this.#scripts[release]), { ...env, NODE_ID: id, DATA_DIR: this.dataOf(id) });
  }

  async ready(...ids: string[]): Promise<void> {
    for (const id of ids)
      await this.parts.patience.until(async () =>
        expect(await ask(`${this.originOf(id)}/raft/readyz`)).toMatch(/^200/),
      );
  }

  /** Resolves once the member has applied all that was acknowledged before. */
  caughtUp(id: string): Promise<void> {
    return this.parts.patience.until(async () => expect(await ask(`${this.originOf(id)}/orders`)).toMatch(/^200/));
  }

  stop(...ids: string[]): Promise<void> {
    return this.#end(ids, "SIGTERM");
  }

  kill(...ids: string[]): Promise<void> {
    return this.#end(ids, "SIGKILL");
  }

  async #end(ids: readonly string[], signal: NodeJS.Signals): Promise<void> {
    const end = async (id: string): Promise<void> => {
      const child = defined(this.running.get(id));
      this.running.delete(id);
      child.process.kill(signal);
      const { stderr } = await child.ended;
      if (!this.#mayReportDifference.has(child)) expect(stderr).not.toContain("RXRAFT_STATES_DIFFER");
    };
    await Promise.all(ids.map(end));
  }

  moveAside(...ids: string[]): void {
    for (const id of ids) renameSync(this.dataOf(id), this.pathOf(`data/old-${(this.#movedAside += 1)}`));
  }

  /** Runs a command on the directory of a stopped member. */
  async offline(...args: string[]): Promise<void> {
    expect(await this.#rxraft([...args, "--yes"])).toMatchObject({ code: EXIT.ok });
  }

  /**
   * Runs a command through the balancer, and resolves with its output. A busy machine causes elections at any time, so
   * the command is repeated unless its exit code says that this can't help.
   */
  async online<T>(...args: string[]): Promise<T> {
    const final: readonly (number | null)[] = [EXIT.ok, EXIT.usage, EXIT.differ];
    const end = await this.parts.patience.until(async () => {
      const end = await this.#throughBalancer(args);
      if (!final.includes(end.code)) throw new Error(`rxraft ${args.join(" ")}: ${JSON.stringify(end)}`);
      return end;
    });
    expect(end).toMatchObject({ code: EXIT.ok });
    return JSON.parse(end.lines.join("\n")) as T;
  }

  /**
   * Runs a command until the cluster is as it should be. An election may cut the command short, with or without effect,
   * and a leader refuses a change while a member is slow to answer.
   */
  async change(args: readonly string[], isDone: (report: MembersReport) => boolean): Promise<void> {
    await this.parts.patience.until(async () => {
      const end = await this.#throughBalancer(args);
      if (!isDone(await this.members())) throw new Error(`rxraft ${args.join(" ")}: ${JSON.stringify(end)}`);
    });
  }

  /** Runs a command once, whatever comes of it. */
  attempt(...args: string[]): Promise<ProcessEnd> {
    return this.#throughBalancer(args);
  }

  members(): Promise<MembersReport> {
    return this.online("member", "list");
  }

  /** The lines that `rxraft status` shows to a person. */
  async status(): Promise<string[]> {
    const { lines, stderr } = await this.#rxraft(["status", "--endpoint", `${this.url}/raft`]);
    return [...lines, ...stderr.split("\n")];
  }

  metricsOf(id: string): Promise<RaftMetrics> {
    return this.#request(id, "metrics.json");
  }

  async compactLog(id: string): Promise<void> {
    await this.#request(id, "snapshot", { method: "POST", body: JSON.stringify({ compact: true }) });
  }

  async #request<T>(id: string, path: string, init?: RequestInit): Promise<T> {
    const headers = { authorization: `Bearer ${EXAMPLE_TOKEN}`, "content-type": "application/json" };
    const response = await fetch(`${this.originOf(id)}/raft/${path}`, { headers, ...init });
    if (!response.ok) throw new Error(`${id} has answered /${path} with ${await response.text()}`);
    return (await response.json()) as T;
  }

  #throughBalancer(args: readonly string[]): Promise<ProcessEnd> {
    return this.#rxraft([...args, "--json", "--endpoint", `${this.url}/raft`]);
  }

  #rxraft(args: readonly string[]): Promise<ProcessEnd> {
    const { directory, env } = this.parts.copy;
    const command = join(directory, "../node_modules/rxraft/dist/cli/main.js");
    return new Child(process.execPath, [command, ...args], { env: { ...env, RXRAFT_TOKEN: EXAMPLE_TOKEN } }).ended;
  }
}
