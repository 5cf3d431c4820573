import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { findFree } from "../../lib/cli/cluster.js";
import { shortMessageOf } from "../../lib/cli/terminal.js";
import type { Case } from "./growth/rig.js";
import { Program, type ProgramOptions } from "./orders.js";
import type { Report } from "./report.js";
import { buildTool, type Tool } from "./tools.js";

export interface Setting {
  readonly parts: readonly string[];
  /** Selects rows of the parts `orders`, `limiter` and `counted`; see rows.ts. */
  readonly only: readonly string[];
  /** The cases of the part `growth`, and the factor of their sizes. */
  readonly cases: readonly Case[];
  readonly scale: number;
  /** The directory with the library's `index.js`. */
  readonly build: string;
  /** Directories with other builds, which take turns with this one. */
  readonly against: readonly string[];
  readonly hasPeers: boolean;
  readonly rounds: number;
  /** The length of one turn. Longer measurements are multiples of it. */
  readonly seconds: number;
  readonly warmUpSeconds: number;
  /** The part `zones` multiplies its delays by this factor, and divides its rates and the measured times by it. */
  readonly slowdown: number;
  readonly stateMegabytes: readonly number[];
  readonly rowsMegabytes: number;
  /** The length of the part `soak`. */
  readonly minutes: number;
  /** The writes a second in the parts `headline` and `soak`, and the delay of each order's timer. */
  readonly rate: number;
  readonly expirySeconds: number;
}

/** What a part of the benchmark runs on. It owns the part's processes, ports and directories. */
export class Stage {
  readonly #programs: Pick<Program, "kill">[] = [];
  readonly #ports = new Set<number>();
  readonly #directory: string;
  #isClosed = false;

  constructor(
    readonly setting: Setting,
    readonly report: Report,
    readonly progress: (text: string) => void,
  ) {
    // The system's temporary directory may be in memory, where a sync costs nothing.
    mkdirSync(".rxraft", { recursive: true });
    this.#directory = mkdtempSync(resolve(".rxraft/bench-"));
  }

  /** True once the part has ended, also by Ctrl-C. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  start<Orders>(
    file: string,
    args: readonly string[],
    env?: NodeJS.ProcessEnv,
    options?: ProgramOptions,
  ): Program<Orders> {
    if (this.#isClosed) throw new Error("the part has ended");
    const program = new Program<Orders>(file, args, env, options);
    this.#programs.push(program);
    return program;
  }

  startNode<Orders>(script: string, args: readonly string[], env?: NodeJS.ProcessEnv): Program<Orders> {
    // While a process waits for its turn, V8 would shrink its heap and drop compiled code. Under steady load it doesn't.
    return this.start(process.execPath, ["--no-memory-reducer", script, ...args], env);
  }

  emptyDirectory(): string {
    return mkdtempSync(`${this.#directory}/`);
  }

  /** Ports that are free, and that this stage has not given out before. */
  async ports(count: number): Promise<number[]> {
    for (;;) {
      const ports = await findFree(count);
      if (ports.some((port) => this.#ports.has(port))) continue;
      for (const port of ports) this.#ports.add(port);
      return ports;
    }
  }

  tool(tool: Tool): string {
    return buildTool(tool, () => this.progress(`building ${tool}`));
  }

  /** Starts something that the part can do without. If that fails, the report names it, and the list is empty. */
  async optional<T>(name: string, start: () => Promise<T>): Promise<T[]> {
    try {
      return [await start()];
    } catch (error) {
      this.report.note(`Left out ${name}: ${shortMessageOf(error)}`);
      return [];
    }
  }

  /** Like `optional`, for another system. */
  async peer<T>(name: string, start: (name: string) => Promise<T>): Promise<T[]> {
    return this.setting.hasPeers ? await this.optional(name, () => start(name)) : [];
  }

  /** Starts a contestant for each build of `--against`. */
  async otherBuilds<T>(start: (name: string, build: string) => Promise<T>): Promise<T[]> {
    const started: T[] = [];
    for (const build of this.setting.against) started.push(await start(build, build));
    return started;
  }

  /** Starts what a part's budgets refer to: the builds of `--against`, or else a release, which must build. */
  async baselines<T>(release: Tool, start: (name: string, build: string) => Promise<T>): Promise<T[]> {
    if (this.setting.against.length > 0) return await this.otherBuilds(start);
    return this.setting.hasPeers ? [await start(release, this.tool(release))] : [];
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all(this.#programs.map((program) => program.kill()));
    rmSync(this.#directory, { recursive: true, force: true });
  }
}

/** The form in which a program gets a build. */
export function urlOf(build: string): string {
  return `${pathToFileURL(resolve(build)).href}/`;
}
