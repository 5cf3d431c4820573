import { isSameAddress, type SocketAddresses } from "../../../base/address.js";
import { unknownOptions } from "../../../base/check.js";
import { describeProblem } from "../../../base/errors.js";
import type { Configuration } from "../../../core/configuration.js";
import type { NodeId } from "../../../core/entry.js";
import { isRecord } from "../../../core/is-record.js";
import { afterJoint, type MembershipChange, planChange, sizeFault } from "../../../core/membership.js";
import type { NodeContext } from "../context.js";
import { MEMBER_RULES } from "../options.js";

/**
 * Says what is wrong with a membership change, as far as the core can't know; null if nothing is. The node of the caller
 * checks this, and the leader checks it again.
 */
export function changeFault(
  change: MembershipChange,
  { core, transport }: Pick<NodeContext, "core" | "transport">,
): string | null {
  const misspelt = misspeltField(change);
  if (misspelt !== null) return misspelt;
  const current = afterJoint(core.configuration);
  const plan = planChange(current, change);
  const target = "target" in plan ? plan.target : current; // the core gives its own refusals
  const tooLarge = sizeFault(current, target, transport.maxPayloadBytes);
  if (tooLarge !== null || transport.socketAddresses === undefined) return tooLarge;
  return addressesFault(newAddresses(change, current), core.id, target, transport.socketAddresses);
}

/** The core would silently ignore a misspelt name. It does check the values of known fields. */
function misspeltField(change: unknown): string | null {
  const { add, nodes } = (change ?? {}) as { readonly add?: object; readonly nodes?: object };
  const problem = [
    ...unknownOptions(change, ["add", "promote", "demote", "remove", "setAddress", "voters", "learners", "nodes"]),
    ...Object.entries({ ...add, ...nodes }).flatMap(([id, member]) =>
      unknownOptions(member, Object.keys(MEMBER_RULES), id),
    ),
  ].find(({ isUnknown }) => isUnknown === true);
  return problem === undefined ? null : describeProblem(problem);
}

/** Leaves out the addresses that stay, so that a stored malformed address does not block other changes. */
function newAddresses(change: unknown, current: Configuration): [NodeId, string][] {
  const { add, nodes, setAddress } = isRecord(change) ? change : {};
  return [add, nodes, setAddress]
    .flatMap((table) => Object.entries(isRecord(table) ? table : {}))
    .flatMap(([id, node]): [NodeId, string][] => {
      const address = isRecord(node) ? node["address"] : node;
      return typeof address === "string" && address !== current.nodes[id]?.address ? [[id, address]] : [];
    });
}

/**
 * An address may be that of another member, because a new node may replace a dead one on the same machine. But this node
 * is alive, so its own address is taken.
 */
function addressesFault(
  addresses: readonly [NodeId, string][],
  self: NodeId,
  target: Configuration,
  { addressFault }: SocketAddresses,
): string | null {
  const taken = new Map([[self, target.nodes[self]?.address ?? ""]]);
  for (const [id, address] of addresses) {
    const owner = [...taken].find(([other, used]) => other !== id && isSameAddress(address, used))?.[0];
    const fault = owner === undefined ? addressFault(address) : `${owner} has the same address`;
    if (fault !== null)
      return `${JSON.stringify(address.slice(0, 100))} can't be the address (host:port) of ${id.slice(0, 64)}: ${fault}`;
    taken.set(id, address);
  }
  return null;
}
