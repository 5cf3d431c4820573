import {
  type Configuration,
  encodeConfiguration,
  isJoint,
  MAX_CONFIGURATION_BYTES,
  type Membership,
  membersOf,
  NO_CONFIGURATION,
  type NodeInfo,
} from "./configuration.js";
import { isValidId, type LogIndex, type NodeId } from "./entry.js";
import { isRecord } from "./is-record.js";

/** A server to add: only its address, or its address and settings. */
export type NewNode = string | NodeInfo;

/**
 * A change of the cluster's membership: either the whole new membership, or steps that change the current one.
 *
 * `add` adds a server as a learner, which becomes a voter once it has caught up. To keep the server a learner, add it
 * as `{ address, autoPromote: false }`. If a server is in both `add` and `promote`, the change completes only when the
 * server is a voter.
 *
 * A server's `autoPromote` setting defaults to true in `add`, but to false in the `nodes` of a whole membership.
 */
export type MembershipChange = WholeMembership | MembershipSteps;

export interface WholeMembership {
  readonly voters: readonly NodeId[];
  readonly learners?: readonly NodeId[];
  /**
   * The addresses and settings of new or changed servers. The settings given here replace all of that server's earlier
   * settings. To change only an address, use `setAddress`.
   */
  readonly nodes?: Readonly<Record<NodeId, NewNode>>;
}

export interface MembershipSteps {
  readonly add?: Readonly<Record<NodeId, NewNode>>;
  readonly promote?: readonly NodeId[];
  readonly demote?: readonly NodeId[];
  readonly remove?: readonly NodeId[];
  readonly setAddress?: Readonly<Record<NodeId, string>>;
}

/** The configuration that a change leads to, or a sentence that says why the change can't be made. */
export type Plan = { readonly target: Configuration } | { readonly refusal: string };

export function planChange(current: Configuration, change: MembershipChange): Plan {
  if (isJoint(current)) return { refusal: "another change is under way" };
  const shapeFault = shapeFaultOf(change);
  if (shapeFault !== null) return { refusal: shapeFault };
  const plan = isWhole(change) ? planWhole(current, change) : planSteps(current, change);
  if ("refusal" in plan) return plan;
  const refusal = faultOf(plan.target) ?? sizeFault(current, plan.target);
  return refusal === null ? plan : { refusal };
}

/**
 * Checks that each field of a change has the right type. The change may come from untyped JSON, and a wrong type must
 * not make the leader fail.
 */
function shapeFaultOf(change: unknown): string | null {
  if (!isRecord(change)) return "a membership change must be an object";
  for (const list of ["voters", "learners", "promote", "demote", "remove"]) {
    const value = change[list];
    if (value !== undefined && !(Array.isArray(value) && value.every((id) => typeof id === "string")))
      return `${list} must be a list of node ids`;
  }
  for (const table of ["nodes", "add", "setAddress"])
    if (change[table] !== undefined && !isRecord(change[table]))
      return `${table} must be an object with node ids as keys`;
  const isGiven = (field: string): boolean => change[field] !== undefined;
  const whole = ["voters", "learners", "nodes"].find(isGiven);
  const step = ["add", "promote", "demote", "remove", "setAddress"].find(isGiven);
  if (whole === undefined) return null;
  if (step !== undefined)
    return `${whole} can't be combined with ${step}; give either the whole membership or only steps`;
  return isGiven("voters")
    ? null
    : `${whole} is given without voters; list all voters too, or use steps such as add and setAddress`;
}

function isWhole(change: MembershipChange): change is WholeMembership {
  return "voters" in change && Array.isArray(change.voters);
}

function planWhole(current: Configuration, { voters, learners = [], nodes: given = {} }: WholeMembership): Plan {
  const nodes: Record<NodeId, NodeInfo> = { ...current.nodes };
  // A voter that becomes a learner must not be promoted automatically, even if it was added with `autoPromote: true`.
  for (const id of learners) if (current.voters.includes(id)) nodes[id] = { ...infoOf(nodes[id]), autoPromote: false };
  for (const [id, node] of Object.entries(given)) nodes[id] = infoOf(node);
  return { target: { voters, votersOutgoing: [], learners, nodes } };
}

function planSteps(current: Configuration, change: MembershipSteps): Plan {
  const { add = {}, promote = [], demote = [], remove = [], setAddress = {} } = change;
  const nodes: Record<NodeId, NodeInfo> = { ...current.nodes };
  const voters = new Set(current.voters);
  const learners = new Set(current.learners);
  for (const [id, node] of Object.entries(add)) {
    if (voters.has(id) || learners.has(id)) return { refusal: `${id} is a member already` };
    nodes[id] = { autoPromote: true, ...infoOf(node) };
    learners.add(id);
  }
  for (const id of [...promote, ...demote, ...remove, ...Object.keys(setAddress)]) {
    if (!voters.has(id) && !learners.has(id)) return { refusal: `${id} is not a member` };
  }
  for (const id of promote) {
    learners.delete(id);
    voters.add(id);
  }
  for (const id of demote) {
    voters.delete(id);
    learners.add(id);
    nodes[id] = { ...infoOf(nodes[id]), autoPromote: false };
  }
  for (const id of remove) {
    voters.delete(id);
    learners.delete(id);
  }
  for (const [id, address] of Object.entries(setAddress)) nodes[id] = { ...infoOf(nodes[id]), address };
  return {
    target: onlyMembers({ voters: [...voters].sort(), votersOutgoing: [], learners: [...learners].sort(), nodes }),
  };
}

export function infoOf(node: NewNode = ""): NodeInfo {
  return typeof node === "string" ? { address: node } : node;
}

function faultOf({ voters, learners, nodes }: Configuration): string | null {
  if (voters.length === 0) return "no voters would be left";
  const members = [...voters, ...learners];
  for (const id of members) {
    if (!isValidId(id))
      return `${JSON.stringify(id)} is not a valid node id: use 1 to 64 of A–Z a–z 0–9 . _ - and begin with a letter or digit`;
    if (!Object.hasOwn(nodes, id)) return `no address given for "${id}"; add nodes: { "${id}": "host:port" }`;
    const fault = nodeFaultOf(nodes[id] ?? {});
    if (fault !== null) return `${id}: ${fault}`;
  }
  const double = members.find((id, at) => members.indexOf(id) !== at);
  return double === undefined ? null : `${double} is named twice`;
}

/**
 * Returns what is wrong with a node's settings; null if nothing is. Invalid settings must not reach the log, because no
 * server could decode the entry.
 */
function nodeFaultOf({ address, metadata = {}, autoPromote = false, priority = 0 }: Partial<NodeInfo>): string | null {
  if (typeof address !== "string") return "the address must be a string";
  if (typeof autoPromote !== "boolean") return "autoPromote must be true or false";
  if (!Number.isFinite(priority)) return "the priority must be a finite number";
  const isText =
    isRecord(metadata) &&
    Object.entries(metadata).every(([key, value]) => key !== "__proto__" && typeof value === "string");
  return isText ? null : "metadata must be an object with strings as values";
}

/**
 * Refuses a change that needs a configuration which no server could receive. If `current` is too large already, a change
 * that adds nothing to its size passes, so that it can be repaired.
 * @param maxPayloadBytes the limit of the transport.
 */
export function sizeFault(current: Configuration, target: Configuration, maxPayloadBytes = Infinity): string | null {
  const limit = Math.min(MAX_CONFIGURATION_BYTES, maxPayloadBytes);
  const bytes = peakBytes(current, target);
  if (bytes <= limit || bytes <= peakBytes(current, current)) return null;
  return `the configuration would take up to ${bytes} bytes, but the limit is ${limit} bytes; shorten the metadata`;
}

/** No configuration on the way from `current` to `target` is larger, whatever the leader adds to it. */
function peakBytes(current: Configuration, target: Configuration): number {
  const nodes: Record<NodeId, NodeInfo> = {};
  const bytesOf = (id: NodeId, info: NodeInfo): number =>
    encodeConfiguration({ ...NO_CONFIGURATION, learners: [id], nodes: { [id]: info } }).length;
  for (const configuration of [current, target])
    for (const id of membersOf(configuration)) {
      const info = { ...infoOf(configuration.nodes[id]), autoPromote: false };
      if (!Object.hasOwn(nodes, id) || bytesOf(id, info) > bytesOf(id, infoOf(nodes[id]))) nodes[id] = info;
    }
  const ids = Object.keys(nodes);
  const most = Number.MAX_SAFE_INTEGER;
  const incarnations = Object.fromEntries(ids.map((id) => [id, most]));
  const identity = { ...current.identity, history: most, incarnations, moves: most };
  const versions = { machine: most, format: most };
  return encodeConfiguration({ voters: ids, votersOutgoing: ids, learners: [], nodes, identity, versions }).length;
}

/**
 * The next configuration on the way to `target`. If the voters change, this is a joint configuration, in which both the
 * old and the new majority decide (§6). If they don't, it is `target` itself.
 */
export function jointOf(current: Configuration, target: Configuration): Configuration {
  const hasSameVoters =
    current.voters.length === target.voters.length && current.voters.every((id) => target.voters.includes(id));
  if (hasSameVoters) return target;
  return { ...target, votersOutgoing: current.voters, nodes: { ...current.nodes, ...target.nodes } };
}

/** The configuration that follows a joint one: the old voters no longer count. */
export function afterJoint(joint: Configuration): Configuration {
  return onlyMembers({ ...joint, votersOutgoing: [] });
}

function onlyMembers(configuration: Configuration): Configuration {
  const nodes: Record<NodeId, NodeInfo> = {};
  for (const id of membersOf(configuration)) nodes[id] = configuration.nodes[id] ?? { address: "" };
  return { ...configuration, nodes };
}

/**
 * The last committed configuration, and every later one in the log. The latest configuration is in force as soon as its
 * entry is appended. If this entry is truncated, the configuration before it is in force again (thesis §4.1).
 */
export class MembershipHistory {
  /** In log order. The first is the last committed one, or `NO_CONFIGURATION`. */
  #entries: [Membership, ...Membership[]] = [{ index: 0, configuration: NO_CONFIGURATION }];

  /** The configuration in force. */
  get effective(): Membership {
    return this.#entries.at(-1) ?? this.#entries[0];
  }

  get committed(): Membership {
    return this.#entries[0];
  }

  /** The configuration that precedes `effective`; null once `effective` is known to be committed. */
  get preceding(): Membership | null {
    return this.#entries.at(-2) ?? null;
  }

  /** Replaces the history with a snapshot's configuration. */
  restore(base: Membership): void {
    this.#entries = [base];
  }

  append(index: LogIndex, configuration: Configuration): void {
    this.#entries.push({ index, configuration });
  }

  /**
   * Removes the configurations after `index`, because the log was truncated there. Returns true if this changes the
   * configuration in force.
   */
  truncateAfter(index: LogIndex): boolean {
    const before = this.#entries.length;
    while (this.#entries.length > 1 && this.effective.index > index) this.#entries.pop();
    return this.#entries.length < before;
  }

  /**
   * Records that the log is committed through `index`. Returns the last configuration that became committed; null if
   * none did.
   */
  commit(index: LogIndex): Membership | null {
    let committed: Membership | null = null;
    for (let next = this.#entries[1]; next !== undefined && next.index <= index; next = this.#entries[1]) {
      this.#entries.shift();
      committed = next;
    }
    return committed;
  }
}
