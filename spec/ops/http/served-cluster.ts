import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { opsHandler, type OpsOptions } from "../../../lib/ops/http/index.js";
import { defined } from "../../support/defined.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

/** Stores each action under its key. */
export const NOTES: Program = {
  initial: {},
  reducer: (notes: object, [key, text]: [string, string]) => ({ ...notes, [key]: text }),
};
export const SHOUTED_NOTES: Program = {
  initial: {},
  reducer: (notes: object, [key, text]: [string, string]) => ({ ...notes, [key]: `${text}!` }),
};

/** Stores on a manual clock, each with an `opsHandler` on a real port. At first, a leads. */
export class ServedCluster {
  readonly servers = new Map<string, Server>();

  private constructor(readonly stores: RolloutCluster) {}

  static async open(program: Program, others: Record<string, Program> = {}, options: OpsOptions = {}) {
    const served = new ServedCluster(await RolloutCluster.started(program, others));
    await served.stores.lead("a");
    for (const id of served.stores.ids)
      await served.serve(id, opsHandler(served.stores.store(id), { authorize: () => "admin", ...options }));
    return served;
  }

  async serve(id: string, handler: ReturnType<typeof opsHandler>): Promise<void> {
    const server = createServer(handler);
    this.servers.set(id, server);
    await once(server.listen(0, "127.0.0.1"), "listening");
  }

  url(id: string): string {
    return `http://127.0.0.1:${(defined(this.servers.get(id)).address() as AddressInfo).port}`;
  }

  /** Lets the members' time pass until a request has its answer. */
  async during<T>(request: Promise<T>): Promise<T> {
    const outcome = outcomeOf(request);
    while (outcome.state === "pending") await this.stores.clock.advance(1);
    return request;
  }

  close(): void {
    for (const server of this.servers.values()) server.close().closeAllConnections();
    jest.restoreAllMocks();
  }
}
