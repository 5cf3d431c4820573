import { CARELESS_RELEASE } from "./releases.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";
import type { Users } from "./users.js";

export const REDUCER_STEPS = ["editCarelessly", "rollBack", "migrateEdit"] as const;

/** A developer edits a rule of the reducer, and learns from the first member how to ship it. */
export class ReducerSteps {
  constructor(
    private readonly service: Service,
    private readonly users: Users,
    private readonly patience: Patience,
  ) {}

  /** A supervisor starts the member again after its failure. */
  async editCarelessly(): Promise<void> {
    const { service, users, patience } = this;
    await users.customers.place();
    await users.ordersOf("a");
    const { applied } = await service.metricsOf("a");
    await patience.until(async () =>
      expect((await service.metricsOf("a")).comparison?.equalIndex).toBeGreaterThanOrEqual(applied.index),
    );
    await service.stop("a");
    for (let attempt = 0; attempt < 2; attempt += 1) {
      const { code, stderr } = await service.startDiverging("a", CARELESS_RELEASE);
      expect(code).toBe(1);
      expect(stderr).toMatch(/DivergedError.*migrations: \{ 2:/);
    }
  }

  async rollBack(): Promise<void> {
    await this.#launch("a");
  }

  async migrateEdit(): Promise<void> {
    const { service, users, patience } = this;
    service.release += 1;
    for (const id of service.peers.keys()) {
      await service.stop(id);
      await this.#launch(id);
    }
    await patience.until(async () => expect(await users.customers.place()).toHaveProperty("terms", 2));
  }

  async #launch(id: string): Promise<void> {
    await this.service.start(id);
    await this.service.ready(id);
  }
}
