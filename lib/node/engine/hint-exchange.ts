import { commitHintOf } from "../../base/commit-hint.js";
import { isMember } from "../../core/configuration.js";
import type { Incarnation, LogId, NodeId } from "../../core/entry.js";
import type { NodeContext } from "./context.js";
import type { TurnLoop } from "./turn-loop.js";

/** Tells each member this node's last committed entry when they connect, and takes theirs (`core/commit-hints.ts`). */
export class HintExchange {
  /** The latest hint of each member that waits for a turn. */
  private readonly waiting = new Map<NodeId, LogId>();

  constructor(
    private readonly node: Pick<NodeContext, "core" | "transport">,
    private readonly loop: Pick<TurnLoop, "enqueueForNextTurn">,
  ) {}

  /** Called when the connection to `peer` has come up. */
  tell(peer: NodeId, isAnswer = false): void {
    const { core, transport } = this.node;
    if (core.history !== 0 && isMember(core.configuration, peer))
      transport.send(peer, commitHintOf(this.ownHint(), isAnswer));
  }

  /**
   * Answers a member that is behind, because it may have missed the hint of this node, whose own connection may also
   * be down. An answer gets no answer: under steady writes, every hint is behind when it arrives.
   */
  handle(from: NodeId, history: Incarnation, committed: LogId, isAnswer: boolean): void {
    const { core } = this.node;
    if (history === 0 || history !== core.history || !isMember(core.configuration, from)) return;
    if (committed.index < this.ownHint().index && !isAnswer) return this.tell(from, true);
    if (committed.index <= core.commitIndex) return;
    const earlier = this.waiting.get(from);
    if (committed.index > (earlier?.index ?? 0)) this.waiting.set(from, committed);
    if (earlier !== undefined) return;
    this.loop.enqueueForNextTurn(() => {
      const latest = this.waiting.get(from) ?? committed;
      this.waiting.delete(from);
      return { type: "commitHint", from, committed: latest };
    });
  }

  /** An entry may be committed before it is on this disk. Nobody must wait for this node because of such an entry. */
  private ownHint(): LogId {
    const { core } = this.node;
    const index = Math.min(core.commitIndex, core.persistedIndex);
    return { index, term: core.termAt(index) ?? 0 };
  }
}
