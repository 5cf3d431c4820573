import { once } from "node:events";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { MemoryNetwork, MemoryStorage, openReplicated, type ReplicatedStore, waitFor } from "../../lib/index.js";
import { opsHandler, storeHandler } from "../../lib/ops/http/index.js";
import { defined } from "./defined.js";

const IDS = ["a", "b", "c"];

export interface Site {
  readonly store: ReplicatedStore<number, number>;
  readonly handler: RequestListener;
}

/**
 * A cluster on the operator's machine, and one behind a tunnel. Both list the URLs of the near one, have the same
 * `clusterId`, and are led by `a`.
 */
export class TwoClusters {
  readonly near = new Map<string, Site>();
  readonly far = new Map<string, Site>();
  /** The URL of each near member, and of the tunnel. */
  readonly urls = new Map<string, string>();
  /** Where each of these URLs leads; nowhere if it is missing. */
  readonly routes = new Map<string, Site>();
  readonly #servers: Server[] = [];

  static async open(): Promise<TwoClusters> {
    const clusters = new TwoClusters();
    for (const name of [...IDS, "tunnel"]) await clusters.#listen(name);
    await Promise.all([clusters.#found(clusters.near), clusters.#found(clusters.far)]);
    clusters.reset();
    return clusters;
  }

  get tunnel(): string {
    return defined(this.urls.get("tunnel"));
  }

  /** Lets the tunnel lead to the far `b`, and each other URL to the near member. */
  reset(sites = this.near): void {
    for (const [id, site] of sites) this.routes.set(id, site);
    this.routes.set("tunnel", defined(this.far.get("b")));
  }

  async close(): Promise<void> {
    for (const server of this.#servers) server.close().closeAllConnections();
    await Promise.all([...this.near.values(), ...this.far.values()].map(({ store }) => store.stop()));
  }

  async #listen(name: string): Promise<void> {
    const server = createServer((request, response) => {
      const site = this.routes.get(name);
      if (site === undefined) return void request.socket.destroy();
      site.handler(request, response);
    }).listen(0, "127.0.0.1");
    await once(server, "listening");
    this.#servers.push(server);
    this.urls.set(name, `http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  }

  async #found(sites: Map<string, Site>): Promise<void> {
    const network = new MemoryNetwork();
    const infoOf = (id: string) => ({ address: "", metadata: { http: defined(this.urls.get(id)) } });
    const peers = Object.fromEntries(IDS.map((id) => [id, infoOf(id)]));
    await Promise.all(
      IDS.map(async (id) => {
        const patience = id === "a" ? {} : { electionTimeoutMinMs: 60_000, electionTimeoutMaxMs: 120_000 };
        const node = { id, peers, storage: new MemoryStorage(), transport: network.transport(), ...patience };
        const store = await openReplicated({ node, reducer: (sum: number, add: number) => sum + add, initial: 0 });
        const options = { authorize: () => "admin" as const };
        const [ops, locks] = [opsHandler(store, options), storeHandler(store, { ...options, basePath: "/store" })];
        const handler: RequestListener = (request, response) =>
          (request.url?.startsWith("/store/") === true ? locks : ops)(request, response);
        sites.set(id, { store, handler });
        await waitFor(store, ({ leaderId, applied }) => leaderId === "a" && applied.index > 0, { timeoutMs: 60_000 });
      }),
    );
  }
}
