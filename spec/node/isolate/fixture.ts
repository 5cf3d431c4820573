import { randomInt } from "node:crypto";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { createServer } from "node:net";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import type { RaftEvent } from "../../../lib/core/events.js";
import { waitFor } from "../../../lib/index.js";
import { createIsolatedNode, type IsolatedNodeOptions } from "../../../lib/node/isolate/node-thread.js";
import type { RaftNode } from "../../../lib/node/raft-node.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";

export type ListOptions = IsolatedNodeOptions<string, number, string, string[]>;
export type IsolatedListNode = RaftNode<string, number, string, string[]>;

/** An isolated node with its state machine and its events. */
export interface Isolated {
  readonly node: IsolatedListNode;
  readonly machine: ListMachine;
  readonly events: RaftEvent[];
}

/** Creates isolated nodes on real disks and sockets, and removes them after the test. */
export class IsolatedNodes {
  readonly all: Isolated[] = [];
  private readonly directories = new Map<string, string>();

  /** Creates a node without starting it. Nodes with the same id have the same directory. */
  make(id: string, listen: string, options: Partial<ListOptions> = {}): Isolated {
    const machine = options.stateMachine instanceof ListMachine ? options.stateMachine : new ListMachine();
    const node: IsolatedListNode = createIsolatedNode({
      id,
      listen,
      dataDir: this.directoryOf(id),
      stateMachine: machine,
      commandCodec: msgpackCodec<string>(),
      // Long timeouts, so that a busy machine causes no election. Tests start elections with campaign().
      electionTimeoutMinMs: 60_000,
      electionTimeoutMaxMs: 120_000,
      heartbeatIntervalMs: 60,
      snapshotPolicy: null,
      requestTimeoutMs: 600_000,
      ...options,
    });
    const made: Isolated = { node, machine, events: [] };
    node.events.subscribe({ next: (event) => made.events.push(event), error: () => undefined });
    this.all.push(made);
    return made;
  }

  /** Starts a cluster of one node and waits until it leads. */
  async leaderAlone(options: Partial<ListOptions> = {}): Promise<Isolated> {
    const alone = this.make("a", "127.0.0.1:0", { peers: { a: "127.0.0.1:1" }, ...options });
    await alone.node.start();
    alone.node.campaign();
    await waitFor(alone.node, ({ leadership }) => leadership?.established === true);
    return alone;
  }

  /**
   * Starts a cluster of three nodes. Returns the leader first.
   * @param ofCandidate further options for the node that campaigns.
   */
  async three(
    options: Partial<ListOptions> = {},
    ofCandidate: Partial<ListOptions> = {},
  ): Promise<readonly [Isolated, Isolated, Isolated]> {
    const [a, b, c] = await freeAddresses(3);
    const peers = { a: a ?? "", b: b ?? "", c: c ?? "" };
    const made = Object.entries(peers).map(([id, listen]) =>
      this.make(id, listen, { peers, ...options, ...(id === "a" ? ofCandidate : {}) }),
    );
    await Promise.all(made.map(({ node }) => node.start()));
    // Starts an election without waiting for the timeout. Tries again because the first vote requests may be lost.
    const campaign = (): void => made[0]?.node.campaign();
    campaign();
    const again = setInterval(campaign, 1000);
    const led = await Promise.any(
      made.map(({ node }) => waitFor(node, ({ leadership }) => leadership?.established === true)),
    ).finally(() => clearInterval(again));
    // A founder may hear of the leader before it has the first entry. Until then it is a learner.
    await Promise.all(
      made.map(({ node }) => waitFor(node, ({ leaderId, role }) => leaderId === led.nodeId && role !== "learner")),
    );
    return made.sort(
      (one, other) => Number(other.node.id === led.nodeId) - Number(one.node.id === led.nodeId),
    ) as unknown as readonly [Isolated, Isolated, Isolated];
  }

  directoryOf(id: string): string {
    const directory = this.directories.get(id) ?? temporaryDirectory();
    this.directories.set(id, directory);
    return directory;
  }

  async dispose(): Promise<void> {
    await Promise.all(this.all.map(({ node }) => node.stop().catch(() => undefined)));
    for (const directory of this.directories.values()) rmSync(directory, { recursive: true, force: true });
  }
}

/** Returns free addresses. Their ports are outside the range that the system uses for outgoing connections. */
export async function freeAddresses(count: number): Promise<string[]> {
  const found = new Set<string>();
  while (found.size < count) {
    const port = randomInt(15_000, 30_000);
    const server = createServer();
    const outcome = once(server.listen(port, "127.0.0.1"), "listening").then(
      () => true,
      () => false,
    );
    if (await outcome) found.add(`127.0.0.1:${port}`);
    await new Promise((resolve) => server.close(resolve));
  }
  return [...found];
}
