import { setTimeout } from "node:timers/promises";
import { Child } from "../../support/child.js";
import { Addresses } from "./addresses.js";
import type { UserProject } from "./user-project.js";

/** Runs the commands of one document in order, as a reader with several terminals would. */
export class Terminal {
  readonly #project: UserProject;
  readonly #directory: string;
  readonly #addresses = new Addresses();
  /** The nodes that `rxraft serve` started, by id. */
  readonly #servers = new Map<string, Child>();

  /** The HTTP addresses of the running nodes, by id. */
  readonly #endpoints = new Map<string, string>();
  /** The `export` and `umask` commands so far. They run again before each command. */
  #exports = "";

  constructor(project: UserProject) {
    this.#project = project;
    this.#directory = project.emptyDirectory();
  }

  /**
   * Resolves with the output. Rejects if the command fails. A command that never ends is stopped after its first line.
   */
  async run(command: string): Promise<string> {
    if (/^(export|umask) /.test(command)) {
      this.#exports += `${command} && `;
      return "";
    }
    const id = / serve .*--id (\w+)/.exec(command)?.[1];
    if (id !== undefined) return await this.#serve(id, command);
    if (/rxraft (recover|restore) /.test(command)) await this.#stopCluster();
    const child = await this.#start(command);
    const isEndless = /--watch|^curl -N|rxraft events (?!.*--count)/.test(command);
    if (isEndless) {
      await child.printed(1);
      child.process.kill("SIGINT");
    }
    const { code, lines, stderr } = await child.ended;
    if (isEndless ? lines.length === 0 : code !== 0) throw new Error(`${command}\n${lines.join("\n")}\n${stderr}`);
    return `${lines.join("\n")}\n`;
  }

  /** Waits until every node answers a linearizable read, and so has the data. */
  async whenServing(): Promise<void> {
    for (const endpoint of this.#endpoints.values())
      while (!(await fetch(`http://${endpoint}/kv`, { method: "HEAD" }).catch(() => null))?.ok) await setTimeout(50);
  }

  /** Stops the nodes. Rejects if a node has ended by itself. */
  async close(): Promise<void> {
    const failed = [...this.#servers.values()].filter((server) => server.process.exitCode !== null);
    await Promise.all([...this.#servers.keys()].map((id) => this.#stop(id)));
    for (const server of failed) throw new Error(`a node ended by itself:\n${server.lines.join("\n")}`);
  }

  /** A document may start a node again at another address. The old process is stopped first. */
  async #serve(id: string, command: string): Promise<string> {
    await this.#stop(id);
    const server = await this.#start(command.replace(/\/var\/lib\/rxraft\S*/, `./${id}`));
    this.#servers.set(id, server);
    this.#endpoints.set(id, await this.#addresses.translate(/--http (\S+)/.exec(command)?.[1] ?? "127.0.0.1:8101"));
    await server.printed(1);
    return `${server.lines.join("\n")}\n`;
  }

  async #stopCluster(): Promise<void> {
    await this.whenServing();
    await this.close();
    this.#servers.clear();
    this.#endpoints.clear();
  }

  async #stop(id: string): Promise<void> {
    const server = this.#servers.get(id);
    server?.process.kill("SIGTERM");
    await server?.ended;
  }

  async #start(command: string): Promise<Child> {
    const line = (await this.#addresses.translate(command)).replace(
      /^npx rxraft/,
      `"${process.execPath}" "${this.#project.rxraft}"`,
    );
    const endpoint = await this.#addresses.translate("127.0.0.1:8101");
    return new Child("sh", [
      "-c",
      `cd "${this.#directory}" && ${this.#exports}NO_COLOR=1 RXRAFT_ENDPOINT=${endpoint} exec ${line}`,
    ]);
  }
}
