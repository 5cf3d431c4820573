import { commitHintOf } from "../../base/commit-hint.js";
import { MAX_HINTING_GUESTS } from "../../core/commit-hints.js";
import { isMember } from "../../core/configuration.js";
import type { Incarnation, LogId, NodeId } from "../../core/entry.js";
import type { NodeContext } from "./context.js";
import type { TurnLoop } from "./turn-loop.js";

/** Tells each member this node's last committed entry when they connect, and takes theirs (`core/commit-hints.ts`). */
export class HintExchange {
  /** The latest hint of each node that waits for a turn. */
  private readonly waiting = new Map<NodeId, LogId>();
  /** The nodes outside the configuration whose hints the core has got. */
  private readonly guests = new Set<NodeId>();

  constructor(
    private readonly node: Pick<NodeContext, "core" | "transport">,
    private readonly loop: Pick<TurnLoop, "enqueueForNextTurn">,
  ) {}

  /** Called when the connection to `peer` has come up. */
  tell(peer: NodeId): void {
    const { core, transport } = this.node;
    if (core.history !== 0 && isMember(core.configuration, peer)) transport.send(peer, commitHintOf(this.ownHint()));
  }

  /**
   * Answers a node that is behind, because it may have missed the hint of this node, whose own connection may also
   * be down. An answer gets no answer: under steady writes, every hint is behind when it arrives.
   */
  handle(from: NodeId, history: Incarnation, committed: LogId, isAnswer: boolean): void {
    const { core, transport } = this.node;
    if (history === 0 || history !== core.history) return;
    if (committed.index < this.ownHint().index && !isAnswer)
      return transport.send(from, commitHintOf(this.ownHint(), true));
    if (committed.index <= core.commitIndex) return;
    if (!isMember(core.configuration, from) && !this.admitGuest(from)) return;
    const earlier = this.waiting.get(from);
    if (committed.index > (earlier?.index ?? 0)) this.waiting.set(from, committed);
    if (earlier !== undefined) return;
    this.loop.enqueueForNextTurn(() => {
      const latest = this.waiting.get(from) ?? committed;
      this.waiting.delete(from);
      return { type: "commitHint", from, committed: latest };
    });
  }

  /** Called after each turn, because a transport announces only the connections that it has dialed. */
  dropDepartedGuests(): void {
    if (this.guests.size === 0) return;
    const { core, transport } = this.node;
    if (!core.heedsGuests) return this.guests.clear();
    for (const peer of this.guests) {
      if (transport.hasInbound?.(peer) === true || this.waiting.has(peer)) continue;
      this.guests.delete(peer);
      this.loop.enqueueForNextTurn({ type: "connection", peer, up: false, error: "the peer has disconnected" });
    }
  }

  /** False with a transport that can't tell who is connected, because the hint would then never end. */
  private admitGuest(id: NodeId): boolean {
    const { core, transport } = this.node;
    if (!core.heedsGuests || transport.hasInbound?.(id) !== true) return false;
    if (this.guests.size < MAX_HINTING_GUESTS) this.guests.add(id);
    return this.guests.has(id);
  }

  /** An entry may be committed before it is on this disk. Nobody must wait for this node because of such an entry. */
  private ownHint(): LogId {
    const { core } = this.node;
    const index = Math.min(core.commitIndex, core.persistedIndex);
    return { index, term: core.termAt(index) ?? 0 };
  }
}
