import { execFileSync } from "node:child_process";
import { rmSync, symlinkSync } from "node:fs";
import { join, resolve } from "node:path";
import { defined } from "../../support/defined.js";
import { Attachments } from "./attachments.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";
import type { Users } from "./users.js";

/** The directory that scripts/build-earlier-sqlite.mjs has filled. */
export const EARLIER_SQLITE = process.env["EARLIER_SQLITE"];
export const DRIVER_STEPS = ["mixDriversByMistake", "upgradeDriver"] as const;

const WARNING = "RXRAFT_SQLITE_VERSIONS_DIFFER";

/** Chooses the better-sqlite3 of the members that start from now on. Returns its version of SQLite. */
export function installDriver({ project }: Service, driver: "earlier" | "current"): string {
  const path = "node_modules/better-sqlite3";
  rmSync(join(project, path), { force: true }); // the project then finds that of this repository
  if (driver === "earlier") symlinkSync(resolve(defined(EARLIER_SQLITE), path), join(project, path));
  const program = 'require("better-sqlite3")().prepare("SELECT sqlite_version()").pluck().get()';
  return execFileSync(process.execPath, ["--print", program], { cwd: project, encoding: "utf8" }).trim();
}

/** A service that has begun with the earlier better-sqlite3 gets the current one. */
export class DriverSteps {
  readonly #attachments: Attachments;

  constructor(
    private readonly service: Service,
    private readonly users: Users,
    private readonly patience: Patience,
  ) {
    this.#attachments = new Attachments(service);
  }

  /** A rollout reaches one member. The operator is told, and rolls it back. */
  async mixDriversByMistake(): Promise<void> {
    const { service, patience } = this;
    await service.stop("c");
    const versions = [installDriver(service, "current")];
    await service.start("c");
    versions.push(installDriver(service, "earlier"));
    const namesBoth = (line: string): boolean => versions.every((version) => line.includes(version));
    await patience.until(() => expect(this.#warnings().filter(namesBoth)).not.toEqual([]));
    await patience.until(async () => expect((await service.status()).filter(namesBoth)).not.toEqual([]));

    await service.stop("c");
    await service.start("c");
    await service.ready("c");
  }

  /** The procedure of the manual. No member applies a write that another version of SQLite has tried. */
  async upgradeDriver(): Promise<void> {
    const { service } = this;
    const ids = [...service.peers.keys()];
    await this.#attachments.dispatch(["attach", 1]);
    await this.users.whilePaused(async () => {
      await service.online("compare");
      await service.online("backup", service.pathOf("before-the-driver.backup"), "--yes");
      await service.stop(...ids);
      installDriver(service, "current");
      await service.start(...ids);
      await service.ready(...ids);
      await service.online("compare");
    });
    await this.#attachments.dispatch(["attach", 1]);
    await this.#attachments.check({ least: "3.3", most: "3.3000000000000003" });
    expect(this.#warnings()).toEqual([]);
  }

  #warnings(): string[] {
    const lines = [...this.service.running.values()].flatMap(({ stderr }) => stderr.split("\n"));
    return lines.filter((line) => line.includes(WARNING));
  }
}
