import { post } from "../../sqlite/orders.js";
import { defined } from "../../support/defined.js";
import { removeInUse } from "../../support/file-fixture.js";
import { ask } from "../../support/http-request.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";
import type { Users } from "./users.js";

export const MISTAKE_STEPS = ["deleteOneDirectory", "deleteAllDirectories", "restoreBesideOldCluster"] as const;

/** Mistakes with data directories, and the manual's ways out. No step takes back a receipt of the customers. */
export class MistakeSteps {
  constructor(
    private readonly service: Service,
    private readonly users: Users,
    private readonly patience: Patience,
  ) {}

  /** It is the leader's. The others take orders while that process still runs. */
  async deleteOneDirectory(): Promise<void> {
    const { service } = this;
    const id = await this.patience.until(async () => defined((await service.members()).leader).id);
    await this.#delete(id);
    await this.users.customers.place();
    await service.stop(id);
    await service.start(id);
    await service.ready(id);
  }

  async deleteAllDirectories(): Promise<void> {
    const { service } = this;
    const ids = [...service.peers.keys()];
    await this.#delete(...ids);
    await service.online("backup", service.pathOf("rescue.backup"), "--consistency", "stale", "--yes");
    await service.stop(...ids);
    await this.#restoreOnA();
    await service.start(...ids);
    await service.ready(...ids);
  }

  /** The operator forgets to stop b and c, is told, and keeps their cluster. */
  async restoreBesideOldCluster(): Promise<void> {
    const { service, users, patience } = this;
    await service.online("backup", service.pathOf("rescue.backup"), "--yes");
    await service.stop("a");
    service.moveAside("a");
    await this.#restoreOnA();
    // Until the old members have first answered it, a is ready, and its reads lack the later orders.
    await users.whilePaused(async () => {
      await service.start("a");
      service.processes.pop(); // its history is thrown away, with the slots that it runs
      await this.#untilUnready("a", "the old cluster still runs on b, c");
    });
    await patience.until(async () => {
      const answer = await post(`${service.originOf("a")}/orders`, { item: "teapot" }, "beside", "cleo");
      if (answer.status === 201) patience.fail("a has acknowledged an order beside the old cluster");
      expect([503, 504]).toContain(answer.status);
    });
    await service.kill("a");
    service.moveAside("a");
    await service.start("a");
    await service.ready("a");
  }

  async #delete(...ids: string[]): Promise<void> {
    for (const id of ids) removeInUse(this.service.dataOf(id));
    for (const id of ids) await this.#untilUnready(id, "its files were deleted or replaced");
  }

  #untilUnready(id: string, reason: string): Promise<void> {
    const url = `${this.service.originOf(id)}/raft/readyz`;
    return this.patience.until(async () => expect(await ask(url)).toContain(reason));
  }

  #restoreOnA(): Promise<void> {
    const { service } = this;
    const node = ["--id", "a", "--data", service.dataOf("a"), "--peers", service.peerList];
    return service.offline("restore", service.pathOf("rescue.backup"), ...node, "--lock-wait-s", "1");
  }
}
