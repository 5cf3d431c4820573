import { mkdtempSync } from "node:fs";
import { join } from "node:path";
import { EXIT } from "../../lib/cli/terminal.js";
import type { PipeStatus, RaftMetrics } from "../../lib/index.js";
import { EXAMPLE_TOKEN } from "../package/docs/user-project.js";
import { type Copy, lineOf } from "../package/examples/copy.js";
import { Child, type ProcessEnd } from "../support/child.js";
import { defined } from "../support/defined.js";
import { reservePorts } from "../support/ports.js";
import type { Patience } from "../system/life/patience.js";
import { type Id, whenReady } from "./orders.js";

/** Processes of the orders service. A release is the name of a folder in the copy's project. */
export class OrdersCluster {
  readonly directory: string;
  readonly #members = new Map<Id, Child>();

  static async open(copy: Copy, ids: readonly Id[], env: NodeJS.ProcessEnv): Promise<OrdersCluster> {
    const ports = await reservePorts(2 * ids.length);
    return new OrdersCluster(copy, new Map(ids.map((id) => [id, ports.splice(0, 2)])), env);
  }

  /** @param ports for Raft and for HTTP. */
  private constructor(
    private readonly copy: Copy,
    private readonly ports: ReadonlyMap<Id, readonly number[]>,
    private readonly env: NodeJS.ProcessEnv,
  ) {
    this.directory = mkdtempSync(join(copy.directory, "../cluster-"));
  }

  get peers(): string {
    return [...this.ports].map(([id, ports]) => `${id}=127.0.0.1:${ports.join("/")}`).join();
  }

  originOf(id: Id): string {
    return `http://127.0.0.1:${defined(this.ports.get(id)?.[1])}`;
  }

  stderrOf(id: Id): string {
    return defined(this.#members.get(id)).stderr;
  }

  /** Stops the member if it runs, and resolves once its new process listens. */
  async start(id: Id, release: string): Promise<void> {
    await this.stop(id);
    const env = { PEERS: this.peers, NODE_ID: id, DATA_DIR: join(this.directory, id), RXRAFT_TOKEN: EXAMPLE_TOKEN };
    const member = this.copy.start(`../${release}/server.js`, { ...env, ...this.env });
    this.#members.set(id, member);
    await lineOf(member, /the page is at/);
  }

  async deploy(id: Id, release: string): Promise<void> {
    await this.start(id, release);
    await whenReady(this.originOf(id));
  }

  async stop(id: Id): Promise<void> {
    const member = this.#members.get(id);
    if (member === undefined) return;
    member.process.kill("SIGTERM");
    const stderr: unknown = expect.not.stringMatching(/RXRAFT_STATES_DIFFER|no such table/);
    expect(await member.ended).toMatchObject({ code: 0, stderr });
  }

  async pipeOf(id: Id): Promise<PipeStatus> {
    return defined((await this.#metricsOf(id)).application?.pipes?.[0]);
  }

  async appliedBy(id: Id): Promise<number> {
    return (await this.#metricsOf(id)).applied.index;
  }

  async #metricsOf(id: Id): Promise<RaftMetrics> {
    const headers = { authorization: `Bearer ${EXAMPLE_TOKEN}` };
    return (await (await fetch(`${this.originOf(id)}/raft/metrics.json`, { headers })).json()) as RaftMetrics;
  }

  /** Expects equal states. A busy machine causes elections, which may end a comparison without a verdict. */
  async compare(patience: Patience): Promise<void> {
    const verdict = await patience.until(async () => {
      const end = await this.#run(["compare", "--endpoint", `${this.originOf("a")}/raft`]);
      expect([EXIT.ok, EXIT.differ]).toContain(end.code);
      return end;
    });
    expect(verdict).toMatchObject({ code: EXIT.ok });
  }

  async rxraft(...args: string[]): Promise<void> {
    expect(await this.#run(args)).toMatchObject({ code: EXIT.ok });
  }

  sql(id: Id, ...args: string[]): Promise<ProcessEnd> {
    return this.#run(["sql", ...args, "--endpoint", `${this.originOf(id)}/raft`]);
  }

  #run(args: readonly string[]): Promise<ProcessEnd> {
    const command = join(this.copy.directory, "../node_modules/rxraft/dist/cli/main.js");
    const env = { ...this.copy.env, RXRAFT_TOKEN: EXAMPLE_TOKEN };
    return new Child(process.execPath, [command, ...args], { env, cwd: this.directory }).ended;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#members.values()].map((member) => member.kill()));
  }
}
