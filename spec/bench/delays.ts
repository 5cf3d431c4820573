import { chmodSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Stage } from "./stage.js";

/** Slow disks and links. They add no delay until `set` is called. */
export class Delays {
  /** The environment of a process whose syncs are slow. */
  readonly diskEnv: NodeJS.ProcessEnv;
  readonly #disks: Delay;
  readonly #links: Delay;

  constructor(private readonly stage: Stage) {
    this.#disks = new Delay(stage);
    this.#links = new Delay(stage);
    this.diskEnv = { ...this.#disks.env, LD_PRELOAD: stage.tool("slow disk") };
  }

  /** Returns a port for each of `ports`, which leads to it over a slow link. */
  async linksTo(ports: readonly number[]): Promise<number[]> {
    const outer = await this.stage.ports(ports.length);
    const routes = outer.flatMap((port, at) => [String(port), String(ports[at])]);
    await this.stage.start(this.stage.tool("slow link"), routes, this.#links.env).ready();
    return outer;
  }

  /** `linkMs` applies in each direction. */
  set({ syncMs, linkMs }: { readonly syncMs: number; readonly linkMs: number }): void {
    this.#disks.set(syncMs);
    this.#links.set(linkMs);
  }
}

/** The file from which the programs of delays/ read their delay. */
export class Delay {
  readonly env: { readonly DELAY_FILE: string };

  constructor(stage: Stage) {
    this.env = { DELAY_FILE: join(stage.emptyDirectory(), "delay") };
    writeFileSync(this.env.DELAY_FILE, Uint32Array.of(0));
    chmodSync(dirname(this.env.DELAY_FILE), 0o711); // PostgreSQL may run as another user
  }

  set(ms: number): void {
    writeFileSync(this.env.DELAY_FILE, Uint32Array.of(1000 * ms), { flag: "r+" }); // the file is mapped: never truncate it
  }
}
