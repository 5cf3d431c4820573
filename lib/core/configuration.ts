import { type Ancestry, isAncestry } from "./ancestry.js";
import { type Incarnation, isValidId, type LogIndex, type NodeId } from "./entry.js";

/** A server's address, and its optional settings in the configuration. */
export interface NodeInfo {
  /** `host:port` for socket transports; free text for others. */
  readonly address: string;
  /** The application's own labels, such as a zone. */
  readonly metadata?: Readonly<Record<string, string>>;
  /** If true, a learner becomes a voter automatically once it has caught up. */
  readonly autoPromote?: boolean;
  /** A leader transfers leadership to a voter of higher priority once that voter's log has caught up. Default 0. */
  readonly priority?: number;
}

/**
 * The members of the cluster. While `votersOutgoing` is not empty, the configuration is joint: every decision needs a
 * majority of `voters` and a majority of `votersOutgoing` (§6).
 */
export interface Configuration {
  readonly voters: readonly NodeId[];
  /** The old voters of a joint configuration; empty otherwise. */
  readonly votersOutgoing: readonly NodeId[];
  /** Servers that receive the log but don't count towards a majority. */
  readonly learners: readonly NodeId[];
  /** The address and settings of every member. */
  readonly nodes: Readonly<Record<NodeId, NodeInfo>>;
  /** Missing only before the cluster is bootstrapped. */
  readonly identity?: ClusterIdentity;
  /** The versions that the members have agreed on (see `versions.ts`). Missing while both are 0. */
  readonly versions?: Versions;
}

/** The versions that a node reads, or that a cluster may use. */
export interface Versions {
  /** The `version` of the application's reducer or state machine. */
  readonly machine: number;
  /** The version of rxraft's own messages, records and commands. */
  readonly format: number;
}

export function isVersions(value: unknown): value is Versions {
  const { machine, format } = (value ?? {}) as Partial<Record<keyof Versions, unknown>>;
  return [machine, format].every((number) => Number.isSafeInteger(number) && (number as number) >= 0);
}

/** Tells this cluster apart from other clusters, and reveals voters that have lost their data (see `identity.ts`). */
export interface ClusterIdentity {
  /** Identifies the cluster. It changes with `rxraft recover --lost-majority` or `rxraft restore`. */
  readonly history: Incarnation;
  /** The incarnation of every voter. Votes and acknowledgements from other incarnations don't count. */
  readonly incarnations: Readonly<Record<NodeId, Incarnation>>;
  /** How many times an operator has given the stopped cluster new addresses (`move.ts`). Default 0. */
  readonly moves?: number;
  /** Set by a recovery or a restore. */
  readonly lockWait?: LockWait;
  /**
   * Only for rxraft itself: the histories before a recovery or a restore.
   * @internal
   */
  readonly ancestry?: Ancestry;
}

/**
 * The time after a recovery or a restore in which nobody can acquire a lock. The core only carries it (see
 * `coordination/wait-after-recovery.ts`).
 */
export interface LockWait {
  /** The last entry that the new history has taken over from the old one. */
  readonly afterIndex: LogIndex;
  readonly ms: number;
  /** False if a longer TTL in the data prolongs the wait. */
  readonly isChosen: boolean;
}

/** A configuration and the index of its log entry. The index is 0 if the configuration has no entry. */
export interface Membership {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

/** A configuration without members. A new server uses this until it receives the cluster's configuration. */
export const NO_CONFIGURATION: Configuration = Object.freeze({
  voters: Object.freeze([]),
  votersOutgoing: Object.freeze([]),
  learners: Object.freeze([]),
  nodes: Object.freeze({}),
});

/** True if both an old and a new set of voters decide (§6). */
export function isJoint(configuration: Configuration): boolean {
  return configuration.votersOutgoing.length > 0;
}

export function priorityOf({ nodes }: Configuration, id: NodeId): number {
  return nodes[id]?.priority ?? 0;
}

/**
 * True if the node is a voter. In a joint configuration, both the old and the new voters count. If `incarnation` is
 * given, it must also match the incarnation that the configuration lists for the node. A mismatch means that the node
 * has lost its data.
 */
export function isVoter(configuration: Configuration, id: NodeId, incarnation = 0): boolean {
  const { voters, votersOutgoing } = configuration;
  if (!voters.includes(id) && !votersOutgoing.includes(id)) return false;
  return incarnation === 0 || (incarnationOf(configuration, id) || incarnation) === incarnation;
}

/** True for a voter or a learner. */
export function isMember({ nodes }: Configuration, id: NodeId): boolean {
  return Object.hasOwn(nodes, id);
}

/** The incarnation that the configuration lists for a voter; 0 for any other server. */
export function incarnationOf({ identity }: Configuration, id: NodeId): Incarnation {
  const listed = identity?.incarnations[id];
  return typeof listed === "number" ? listed : 0; // the id "constructor" would find an inherited function
}

export function isOnlyVoter({ voters, votersOutgoing }: Configuration, id: NodeId): boolean {
  return voters.length === 1 && voters[0] === id && votersOutgoing.length === 0;
}

/** All members, each once and sorted by id, so that every server iterates over them in the same order. */
export function membersOf(configuration: Configuration): NodeId[] {
  return [...new Set([...configuration.voters, ...configuration.votersOutgoing, ...configuration.learners])].sort();
}

/** Creates a configuration without learners from the addresses of its voters. */
export function configurationOf(addresses: Readonly<Record<NodeId, string>>): Configuration {
  const voters = Object.keys(addresses).sort();
  const nodes: Record<NodeId, NodeInfo> = {};
  for (const id of voters) nodes[id] = { address: addresses[id] ?? "" };
  return { voters, votersOutgoing: [], learners: [], nodes };
}

/** The greatest size of an encoded configuration. Every chunk of a snapshot carries one. */
export const MAX_CONFIGURATION_BYTES = 1 << 20;

/** The payload of a configuration entry: JSON with sorted members, so that equal configurations have equal bytes. */
export function encodeConfiguration(configuration: Configuration): Uint8Array {
  const nodes = membersOf(configuration).map((id) => {
    const {
      address = "",
      metadata = {},
      autoPromote = false,
      priority = 0,
    }: Partial<NodeInfo> = configuration.nodes[id] ?? {};
    return [id, address, sortedEntries(metadata), autoPromote, priority];
  });
  const { identity, versions } = configuration;
  const lockWait = identity?.lockWait;
  return new TextEncoder().encode(
    JSON.stringify({
      v: 1,
      voters: [...configuration.voters].sort(),
      votersOutgoing: [...configuration.votersOutgoing].sort(),
      learners: [...configuration.learners].sort(),
      nodes,
      ...(identity === undefined
        ? {}
        : { history: identity.history, incarnations: sortedEntries(identity.incarnations), moves: identity.moves }),
      lockWait: lockWait && [lockWait.afterIndex, lockWait.ms, lockWait.isChosen],
      ancestry: identity?.ancestry,
      versions: versions && { machine: versions.machine, format: versions.format },
    }),
  );
}

function sortedEntries<T>(table: Readonly<Record<string, T>>): [string, T][] {
  return Object.entries(table).sort(([a], [b]) => (a < b ? -1 : 1));
}

/**
 * Reads the payload of a configuration entry.
 * @throws {Error} if the bytes are not a valid configuration, or have an unknown version.
 */
export function decodeConfiguration(payload: Uint8Array): Configuration {
  const value = parseObject(payload);
  if (value["v"] !== 1)
    throw new Error(
      `configuration entry has version ${String(value["v"])}; this build reads version 1. If a newer rxraft wrote it, upgrade rxraft on this node`,
    );
  const nodes: Record<NodeId, NodeInfo> = {};
  const rows = value["nodes"];
  if (!Array.isArray(rows)) throw new Error("configuration entry has no nodes");
  for (const row of rows as unknown[]) {
    if (!Array.isArray(row) || typeof row[0] !== "string" || !isValidId(row[0]))
      throw new Error("configuration entry has an invalid node id");
    nodes[row[0]] = decodeNode(row.slice(1));
  }
  return {
    voters: idList(value["voters"], nodes),
    votersOutgoing: idList(value["votersOutgoing"], nodes),
    learners: idList(value["learners"], nodes),
    nodes,
    ...(value["history"] === undefined ? {} : { identity: decodeIdentity(value) }),
    ...(value["versions"] === undefined ? {} : { versions: decodeVersions(value["versions"]) }),
  };
}

function parseObject(payload: Uint8Array): Record<string, unknown> {
  try {
    return Object(JSON.parse(new TextDecoder().decode(payload))) as Record<string, unknown>;
  } catch (cause) {
    throw new Error("configuration entry is not JSON", { cause });
  }
}

function decodeVersions(value: unknown): Versions {
  if (!isVersions(value)) throw new Error("configuration entry has invalid versions");
  return { machine: value.machine, format: value.format };
}

function decodeIdentity(fields: Record<string, unknown>): ClusterIdentity {
  const { history, incarnations: rows, moves, lockWait, ancestry } = fields;
  if (!isIncarnation(history) || !Array.isArray(rows)) throw new Error("configuration entry has an invalid identity");
  const incarnations: Record<NodeId, Incarnation> = {};
  for (const row of rows as unknown[]) {
    if (!Array.isArray(row) || typeof row[0] !== "string" || !isValidId(row[0]) || !isIncarnation(row[1]))
      throw new Error("configuration entry has an invalid incarnation");
    incarnations[row[0]] = row[1];
  }
  if (ancestry !== undefined && !isAncestry(ancestry)) throw new Error("configuration entry has an invalid ancestry");
  const identity = {
    history,
    incarnations,
    ...(ancestry && { ancestry }),
    ...(lockWait !== undefined && { lockWait: decodeLockWait(lockWait) }),
  };
  if (moves === undefined) return identity;
  if (!Number.isSafeInteger(moves)) throw new Error("configuration entry has an invalid number of moves");
  return { ...identity, moves: moves as number };
}

function decodeLockWait(value: unknown): LockWait {
  const [afterIndex, ms, isChosen] = Array.isArray(value) ? (value as unknown[]) : [];
  if (!Number.isSafeInteger(afterIndex) || !Number.isSafeInteger(ms) || typeof isChosen !== "boolean")
    throw new Error("configuration entry has an invalid wait for locks");
  return { afterIndex: afterIndex as number, ms: ms as number, isChosen };
}

function isIncarnation(value: unknown): value is Incarnation {
  return Number.isSafeInteger(value) && (value as number) > 0;
}

function idList(value: unknown, nodes: Readonly<Record<NodeId, NodeInfo>>): NodeId[] {
  if (!Array.isArray(value)) throw new Error("configuration entry lacks a member list");
  // A voter that is listed twice would count twice towards a majority.
  if (new Set(value).size < value.length) throw new Error("configuration entry lists a node twice");
  return value.map((id: unknown) => {
    if (typeof id !== "string" || !Object.hasOwn(nodes, id))
      throw new Error("configuration entry lists an unknown node");
    return id;
  });
}

function decodeNode([address, labels, autoPromote, priority]: readonly unknown[]): NodeInfo {
  if (
    typeof address !== "string" ||
    !Array.isArray(labels) ||
    typeof autoPromote !== "boolean" ||
    typeof priority !== "number"
  ) {
    throw new Error("configuration entry has a node with invalid fields");
  }
  const metadata = new Map<string, string>();
  for (const label of labels as unknown[]) {
    if (
      !Array.isArray(label) ||
      typeof label[0] !== "string" ||
      typeof label[1] !== "string" ||
      label[0] === "__proto__"
    )
      throw new Error("configuration entry has a node with invalid metadata");
    metadata.set(label[0], label[1]);
  }
  return {
    address,
    ...(metadata.size === 0 ? {} : { metadata: Object.fromEntries(metadata) }),
    ...(autoPromote ? { autoPromote } : {}),
    ...(priority === 0 ? {} : { priority }),
  };
}

/** How many of `size` voters are a majority. */
export function majorityOf(size: number): number {
  return (size >> 1) + 1;
}

/**
 * The largest value that a quorum has reached (§5.3, §6): for three voters with the values 9, 7 and 4, the result is 7.
 * A quorum is a majority of `voters`. In a joint configuration, it also needs a majority of `votersOutgoing`. Returns 0
 * for an empty configuration.
 */
export function quorumReached(configuration: Configuration, valueOf: (id: NodeId) => number): number {
  if (configuration.voters.length === 0) return 0;
  const incoming = majorityReached(configuration.voters, valueOf);
  return configuration.votersOutgoing.length === 0
    ? incoming
    : Math.min(incoming, majorityReached(configuration.votersOutgoing, valueOf));
}

/** The result of an election so far. */
export type VoteResult = "won" | "lost" | "pending";

/** Counts the votes of an election (§5.2, §6). `voteOf` returns undefined for a voter that has not answered. */
export function voteResult(configuration: Configuration, voteOf: (id: NodeId) => boolean | undefined): VoteResult {
  const incoming = majorityVote(configuration.voters, voteOf);
  const outgoing =
    configuration.votersOutgoing.length === 0 ? "won" : majorityVote(configuration.votersOutgoing, voteOf);
  if (incoming === "lost" || outgoing === "lost") return "lost";
  return incoming === "won" && outgoing === "won" ? "won" : "pending";
}

/** True if these servers could win an election. */
export function isQuorum(configuration: Configuration, ids: readonly NodeId[]): boolean {
  return voteResult(configuration, (id) => ids.includes(id)) === "won";
}

function majorityVote(voters: readonly NodeId[], voteOf: (id: NodeId) => boolean | undefined): VoteResult {
  let granted = 0;
  let refused = 0;
  for (const id of voters) {
    const vote = voteOf(id);
    if (vote === true) granted += 1;
    else if (vote === false) refused += 1;
  }
  const needed = majorityOf(voters.length);
  if (voters.length > 0 && granted >= needed) return "won";
  return refused > voters.length - needed ? "lost" : "pending";
}

/** The largest value that a majority of `voters` has reached. There are few voters, so counting beats sorting. */
function majorityReached(voters: readonly NodeId[], valueOf: (id: NodeId) => number): number {
  let reached = -Infinity;
  for (const id of voters) {
    const value = valueOf(id);
    if (value <= reached) continue;
    let count = 0;
    for (const other of voters) if (valueOf(other) >= value) count += 1;
    if (count >= majorityOf(voters.length)) reached = value;
  }
  return reached;
}
