import type { Configuration } from "../../core/configuration.js";
import { type NodeId, ofNode, type Term } from "../../core/entry.js";
import type { CoreStatus } from "../../core/state.js";
import type { ReadOrigin } from "../../core/turn.js";
import type { ObservedTurn } from "../../node/engine/turn-loop.js";
import { must } from "../invariants.js";
import { describeConfiguration, isQuorum } from "./agreed-log.js";

/**
 * A leader that answers a forwarded read in the turn of its arrival has heard from no other server since. So it and the
 * sender must be a quorum of its term. A mistake here seldom gives a stale answer, so the clients' checks would miss it.
 */
export function forwardedReadsHaveAQuorum(id: NodeId, before: CoreStatus, { inputs, output }: ObservedTurn): void {
  for (const input of inputs) {
    if (input.type !== "read" || input.origin === undefined) continue;
    if (!output.reads.some((read) => read.id === input.id && read.refusal === null)) continue;
    const { origin } = input;
    const { term, effective } = before;
    const appended = output.events.filter((event) => event.type === "MembershipAppended");
    must(
      [effective, ...appended].some(({ configuration }) =>
        isQuorum(configuration, (voter) => voter === id || speaksFor(origin, voter, term, configuration)),
      ),
      "a quorum confirms each forwarded read (thesis §6.4)",
      () =>
        `${id} leads term ${term} in ${describeConfiguration(effective.configuration)}, and needs no round ` +
        `for a read of ${origin.id} with term ${origin.term} and incarnation ${origin.incarnation}`,
    );
  }
}

function speaksFor(origin: ReadOrigin, voter: NodeId, term: Term, { identity }: Configuration): boolean {
  const listed = ofNode(identity?.incarnations, voter) ?? origin.incarnation;
  return origin.id === voter && origin.term === term && origin.incarnation === listed;
}
