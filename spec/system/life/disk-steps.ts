import { mkdirSync, readdirSync, rmSync, statfsSync, statSync } from "node:fs";
import { join } from "node:path";
import { defined } from "../../support/defined.js";
import { SmallDisk } from "../chaos/disk-faults.js";
import { Guard } from "../chaos/guard.js";
import { Attachments } from "./attachments.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";
import type { Users } from "./users.js";

const DISK_BYTES = 192 << 20;
/** 2 MiB. */
const ROWS = 512;
const STORAGE_FULL = "RAFT_STORAGE_FULL";

export const DISK_STEPS = ["failLargeUpdate", "replaceDiskAt70Percent", "fillAndDelete", "shrinkFiles"] as const;

/** Gives each member a tmpfs. Call it before they start. */
export async function mountSmallDisks(service: Service, atEnd: (cleanUp: () => unknown) => void): Promise<void> {
  const guard = new Guard();
  atEnd(() => service.kill(...service.running.keys()).finally(() => guard.close()));
  for (const id of service.peers.keys()) {
    mkdirSync(service.dataOf(id));
    await defined(await SmallDisk.below(service.dataOf(id), guard), "a tmpfs").leave(DISK_BYTES);
  }
}

/** What happens to a database on equal, small disks; see docs/operations/disks.md. */
export class DiskSteps {
  readonly #attachments: Attachments;

  constructor(
    private readonly service: Service,
    private readonly users: Users,
    private readonly patience: Patience,
  ) {
    this.#attachments = new Attachments(service);
  }

  /** It is tried on each member, as a client would. No call of the users may be refused because of it. */
  async failLargeUpdate(): Promise<void> {
    await this.#fillTo(0.6);
    for (const member of this.service.running.keys())
      await expect(this.#attachments.dispatch(["seeAll"], { member })).rejects.toThrow(STORAGE_FULL);
    await this.patience.until(() => expect(Math.max(...this.#usedShares())).toBeLessThan(0.7));
    await this.#attachments.check();
  }

  async replaceDiskAt70Percent(): Promise<void> {
    const { service } = this;
    await this.#fillTo(0.7);
    for (const id of service.running.keys()) await service.compactLog(id); // so the member needs the database
    await this.#fillTo(0.7);
    await service.kill("c");
    for (const name of readdirSync(service.dataOf("c"))) rmSync(join(service.dataOf("c"), name), { recursive: true });
    await service.start("c");
    await service.ready("c");
    expect((await service.metricsOf("c")).compacted.index).toBeGreaterThan(0);
    await this.#attachments.check();
  }

  async fillAndDelete(): Promise<void> {
    const { service, users, patience } = this;
    const attachments = this.#attachments;
    await users.whileDisksMayBeFull(async () => {
      await expect(this.#fillTo(Infinity)).rejects.toThrow(STORAGE_FULL);
      const refusedKey = this.#nextKey();
      expect(Math.max(...this.#usedShares())).toBeLessThan(1);
      await attachments.check();
      await service.online("backup", service.pathOf("full.backup"), "--yes");

      while (attachments.count > ROWS) await attachments.dispatch(["detach", ROWS]);
      for (const id of service.running.keys())
        await patience.until(async () => expect((await service.metricsOf(id)).isStorageFull).toBe(false));
      await attachments.dispatch(["attach", ROWS], { key: refusedKey });
    });
    await attachments.check();
  }

  async shrinkFiles(): Promise<void> {
    const sizes = (): number[] => this.#directories().map((data) => statSync(join(data, "state/db.sqlite")).size);
    expect(Math.min(...sizes())).toBeGreaterThan(DISK_BYTES / 2);
    await this.service.online("snapshot", "--shrink");
    expect(Math.max(...sizes())).toBeLessThan(DISK_BYTES / 20);
    await this.patience.until(() => expect(Math.max(...this.#usedShares())).toBeLessThan(0.3));
    await this.#attachments.check();
  }

  async #fillTo(share: number): Promise<void> {
    while (Math.min(...this.#usedShares()) < share) {
      await this.#attachments.dispatch(["attach", ROWS], { key: this.#nextKey() });
      // A member that lags would let the disks of the others fill further.
      await Promise.all([...this.service.running.keys()].map((id) => this.service.caughtUp(id)));
    }
  }

  #nextKey(): string {
    return `after ${this.#attachments.count} rows`;
  }

  #usedShares(): number[] {
    return this.#directories()
      .map((data) => statfsSync(data))
      .map(({ bavail, blocks }) => 1 - bavail / blocks);
  }

  #directories(): string[] {
    return [...this.service.peers.keys()].map((id) => this.service.dataOf(id));
  }
}
