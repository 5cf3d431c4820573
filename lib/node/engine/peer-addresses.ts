import type { Clock, Transport } from "../../base/ports.js";
import { type Configuration, membersOf } from "../../core/configuration.js";
import type { NodeId } from "../../core/entry.js";

/**
 * Gives the transport the addresses of the members. Former members stay connected for a while, because they may still
 * be waiting for a message. For example, a follower that has asked the leader to remove it must still get the reply.
 */
export class PeerAddresses {
  /** The addresses that were last passed to `transport.setPeers`. */
  private peers = new Map<NodeId, string>();
  private cancelDisconnect = (): void => undefined;

  constructor(
    private readonly ownId: NodeId,
    private readonly transport: Pick<Transport, "setPeers">,
    private readonly clock: Pick<Clock, "schedule">,
    private readonly lingerMs: number,
  ) {}

  follow(configuration: Configuration): void {
    const ids = membersOf(configuration).filter((id) => id !== this.ownId);
    const members = new Map(ids.map((id) => [id, configuration.nodes[id]?.address ?? ""]));
    this.set(new Map([...this.peers, ...members]));
    this.cancelDisconnect();
    if (this.peers.size > members.size)
      this.cancelDisconnect = this.clock.schedule(this.lingerMs, () => this.set(members));
  }

  close(): void {
    this.cancelDisconnect();
  }

  private set(peers: Map<NodeId, string>): void {
    this.peers = peers;
    this.transport.setPeers(peers);
  }
}
