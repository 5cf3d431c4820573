import { decodeFacts, encodeFacts, type FactsByMember, type MemberFacts } from "../../base/member-facts.js";
import type { ConnectionChange, ForwardReply, ForwardRequest } from "../../base/ports.js";
import { replyOn } from "../../base/side-channels.js";
import { isMember, membersOf } from "../../core/configuration.js";
import { type NodeId, ORIGIN } from "../../core/entry.js";
import type { NodeContext } from "./context.js";

/** The facts of a member that has not repeated them for this long no longer count. */
const LIFETIME_MS = 10_000;

/** Tells the other members this node's `MemberFacts`, and keeps theirs. A node without facts sends nothing. */
export class FactExchange {
  private own: MemberFacts | null = null;
  private readonly heard = new Map<NodeId, { readonly facts: MemberFacts; readonly at: number }>();

  /** @param onNewcomer is called when the facts of a member arrive that had none. */
  constructor(
    private readonly node: Pick<NodeContext, "clock" | "core" | "transport">,
    private readonly onNewcomer: () => void,
    private readonly onOverload: (limitMs: number) => void,
  ) {}

  get ofPeers(): FactsByMember {
    const { clock, core } = this.node;
    for (const [id, { at }] of this.heard)
      if (clock.now() - at > LIFETIME_MS || !isMember(core.configuration, id)) this.heard.delete(id);
    return new Map([...this.heard].map(([id, { facts }]) => [id, facts]));
  }

  /** Call it again and again, because a message may be lost. */
  share(facts: MemberFacts): void {
    this.own = facts;
    for (const id of membersOf(this.node.core.configuration)) this.tell(id);
  }

  /** Unlike the other facts, it is not repeated. */
  announceOverload(overloadMs: number): void {
    for (const id of membersOf(this.node.core.configuration)) this.tell(id, { overloadMs, ...this.own });
  }

  handleConnection({ peer, up }: ConnectionChange): void {
    if (up) this.tell(peer);
    else this.heard.delete(peer); // it may come back with another disk or driver
  }

  handle(from: NodeId, message: ForwardRequest | ForwardReply): void {
    const { clock, core } = this.node;
    if (message.type !== "forwardReply" || core.isForeign(message) || !isMember(core.configuration, from)) return;
    const facts = message.outcome.ok ? decodeFacts(message.outcome.value) : null;
    if (facts === null) return;
    const isNewcomer = !this.heard.has(from);
    this.heard.set(from, { facts, at: clock.now() });
    if (isNewcomer) this.onNewcomer();
    if (facts.overloadMs !== undefined) this.onOverload(facts.overloadMs);
  }

  private tell(peer: NodeId, facts = this.own): void {
    const { core, transport } = this.node;
    if (facts !== null && peer !== core.id && core.history !== 0 && isMember(core.configuration, peer))
      transport.send(peer, replyOn("facts", ORIGIN, encodeFacts(facts)));
  }
}
