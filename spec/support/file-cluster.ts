import { rmSync } from "node:fs";
import { join } from "node:path";
import { filter, firstValueFrom, map, race } from "rxjs";
import type { NodeId } from "../../lib/core/entry.js";
import type { RaftEvent } from "../../lib/core/events.js";
import { RaftError, type RaftMetrics } from "../../lib/index.js";
import { createRaftNode } from "../../lib/open/open.js";
import { FileStorage } from "../../lib/node/storage/file.js";
import { TcpTransport } from "../../lib/node/transport/tcp.js";
import { defined } from "./defined.js";
import { temporaryDirectory } from "./file-fixture.js";
import { ListMachine } from "./list-machine.js";
import type { ListNode } from "./memory-cluster.js";
import { TcpProxy } from "./tcp-proxy.js";

/** The nodes a, b and c with real files and sockets. Each address is a proxy, so that no other test can take it. */
export class FileCluster {
  readonly root = temporaryDirectory();
  readonly events: RaftEvent[] = [];
  private readonly nodes = new Map<NodeId, ListNode>();
  private readonly proxies: (readonly [NodeId, TcpProxy])[] = [];

  static async started(): Promise<FileCluster> {
    const cluster = new FileCluster();
    await cluster.changeAddresses("a", "b", "c");
    await cluster.start(["a", "b", "c"]);
    return cluster;
  }

  get peers(): Record<NodeId, string> {
    return Object.fromEntries(this.proxies.map(([id, { address }]) => [id, address]));
  }

  directory(id: NodeId): string {
    return join(this.root, id);
  }

  node(id: NodeId): ListNode {
    return defined(this.nodes.get(id), `a running ${id}`);
  }

  /** Gives stopped nodes new addresses. Their old addresses lead nowhere. */
  async changeAddresses(...ids: NodeId[]): Promise<void> {
    for (const id of ids) this.proxies.push([id, await TcpProxy.started()]);
  }

  async start(ids: readonly NodeId[], { hasPeers = true } = {}): Promise<void> {
    for (const id of ids) {
      const transport = new TcpTransport({ listen: "127.0.0.1:0", reconnectMaxMs: 100 });
      const node: ListNode = createRaftNode({
        id,
        ...(hasPeers ? { peers: this.peers } : {}),
        storage: new FileStorage({ path: this.directory(id) }),
        transport,
        stateMachine: new ListMachine(),
        drainTimeoutMs: 0,
        // A node that catches up passes through every old configuration, and must answer in each of them.
        maxAppendBytes: 1,
        maxInflightMessages: 1,
      });
      node.events.subscribe({ next: (event) => this.events.push(event), error: () => undefined });
      await node.start();
      this.nodes.set(id, node);
      this.proxyOf(id).target = transport.address;
    }
  }

  async stop(ids: readonly NodeId[] = [...this.nodes.keys()]): Promise<void> {
    for (const id of ids) {
      await this.node(id).stop();
      this.nodes.delete(id);
      this.proxyOf(id).target = null;
    }
  }

  /** Repeats a call until it succeeds, because a busy machine can cause an election at any time. */
  async onLeader<T>(call: (leader: ListNode) => Promise<T>): Promise<T> {
    for (;;) {
      const leaders = [...this.nodes.values()].map((node) =>
        node.metrics.pipe(
          filter(({ leadership }) => leadership?.established === true),
          map(() => node),
        ),
      );
      try {
        return await call(await firstValueFrom(race(leaders)));
      } catch (error) {
        if (!(error instanceof RaftError)) throw error;
        await new Promise((resolve) => setImmediate(resolve));
      }
    }
  }

  /** Writes a word, and waits until these nodes have stored and applied it. Returns the words of each node. */
  async write(word: string, ids: readonly NodeId[] = [...this.nodes.keys()]): Promise<string[]> {
    const { index } = await this.onLeader((leader) => leader.propose(word));
    await this.until(({ applied, persisted }) => Math.min(applied.index, persisted.index) >= index, ids);
    const lists = await Promise.all(ids.map((id) => this.node(id).read("", { consistency: "stale" })));
    return lists.map((words) => [...new Set(words)].join(" ")); // a repeated call may have written a word twice
  }

  async until(
    holds: (metrics: RaftMetrics) => boolean,
    ids: readonly NodeId[] = [...this.nodes.keys()],
  ): Promise<void> {
    await Promise.all(ids.map((id) => firstValueFrom(this.node(id).metrics.pipe(filter(holds)))));
  }

  async compact(id: NodeId): Promise<void> {
    const { last } = await this.node(id).takeSnapshot();
    this.node(id).compactLog(last.index);
    await this.until(({ compacted }) => compacted.index >= last.index, [id]);
  }

  async dispose(): Promise<void> {
    await this.stop();
    for (const [, proxy] of this.proxies) await proxy.stop();
    rmSync(this.root, { recursive: true, force: true });
  }

  private proxyOf(id: NodeId): TcpProxy {
    return defined(new Map(this.proxies).get(id), `the address of ${id}`);
  }
}
