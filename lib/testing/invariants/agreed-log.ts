import {
  type Configuration,
  decodeConfiguration,
  encodeConfiguration,
  isJoint,
  type Membership,
  membersOf,
  NO_CONFIGURATION,
} from "../../core/configuration.js";
import { type Entry, type LogId, type LogIndex, type NodeId, ofNode, type Term } from "../../core/entry.js";
import { type MembershipChange, planChange } from "../../core/membership.js";
import type { CommittedMembership } from "../../node/engine/calls/admin-calls.js";
import { must } from "../invariants.js";

interface Known {
  readonly entry: Entry;
  /** The term of the entry before `entry`. */
  readonly previousTerm: Term;
}

/**
 * Records every entry that any server has appended, and which entries are committed. To check Log Matching (§5.3), this
 * class compares any two entries with the same index and term. The two entries must be equal, and their predecessors
 * must have the same term. The predecessors then have the same index and term too, so the same check applies to them.
 * By induction, the two logs are equal up to these entries.
 */
export class AgreedLog {
  readonly #known = new Map<number, Known>(); // by index and term
  readonly #holdersOfFirst = new Set<string>();
  /** `committed[i]` has index `i + 1`. */
  readonly committed: Entry[] = [];
  /** `committedIn[i]` is the term of the leader that committed `committed[i]`. */
  readonly committedIn: Term[] = [];
  readonly configurations = new AgreedConfigurations();

  get commitIndex(): LogIndex {
    return this.committed.length;
  }

  /** Call this when a server has appended an entry. `previousTerm` is the term of the entry before it. */
  noteAppended(property: string, server: string, entry: Entry, previousTerm: Term): void {
    const key = entry.index * 0x400_0000 + entry.term;
    const known = this.#known.get(key);
    // A founder whose first entry got lost before any other server had it may write a different one.
    const isFirst = entry.index === 1 && entry.term === 1;
    if (isFirst) this.#holdersOfFirst.add(server);
    const mayChange = isFirst && this.#holdersOfFirst.size === 1 && this.commitIndex === 0;
    if (known === undefined || (mayChange && !isSame(known.entry, entry))) {
      this.#known.set(key, { entry, previousTerm });
      if (entry.index > this.commitIndex) this.configurations.noteAppended(entry);
      return;
    }
    must(
      known.previousTerm === previousTerm,
      property,
      () =>
        `${server} holds ${nameOf(entry)} after an entry of term ${previousTerm}, ` +
        `but another log holds it after an entry of term ${known.previousTerm}`,
    );
    must(
      isSame(known.entry, entry),
      property,
      () => `${server} holds ${contentOf(entry)}, another log holds ${contentOf(known.entry)}`,
    );
  }

  /** Call this when a server whose current term is `term` has committed an entry. */
  noteCommitted(property: string, server: string, index: LogIndex, entry: Entry | undefined, term: Term): void {
    must(entry !== undefined, property, () => `${server} commits ${index}, which its log does not hold`);
    const known = this.committed[index - 1];
    if (known === undefined) {
      must(
        index === this.committed.length + 1,
        property,
        () => `${server} commits ${index} while no server has committed ${this.committed.length + 1}`,
      );
      this.committed.push(entry);
      this.committedIn.push(term);
      this.configurations.noteCommitted(server, entry);
      return;
    }
    must(
      isSame(known, entry),
      property,
      () => `${server} commits ${contentOf(entry)}, another server committed ${contentOf(known)}`,
    );
  }
}

export function isSame(a: Entry, b: Entry): boolean {
  return (
    a === b || (a.index === b.index && a.term === b.term && a.kind === b.kind && isSameBytes(a.payload, b.payload))
  );
}

export function nameOf(entry: LogId | undefined): string {
  return entry === undefined ? "nothing" : `entry ${entry.index} of term ${entry.term}`;
}

function contentOf(entry: Entry): string {
  return `${nameOf(entry)} (${entry.kind}, ${entry.payload.length} bytes ${Array.from(entry.payload.subarray(0, 12), (byte) => byte.toString(16).padStart(2, "0")).join("")}…)`;
}

export function isSameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return Buffer.compare(a, b) === 0;
}

/**
 * Tracks the configurations of the whole cluster: the committed ones, and the pending ones. A pending configuration is
 * in some server's log and may still be committed.
 */
class AgreedConfigurations {
  /** In log order. */
  readonly committed: Membership[] = [];
  /** The configurations that some server has appended above the commit index. */
  #open: Membership[] = [];

  /** The newest committed configuration. */
  get newest(): Membership {
    return this.committed[this.committed.length - 1] ?? { index: 0, configuration: NO_CONFIGURATION };
  }

  /** Call this when an entry is first appended on any server. */
  noteAppended({ index, kind, payload }: Entry): void {
    if (kind === "configuration") this.#open.push({ index, configuration: decodeConfiguration(payload) });
  }

  /** Call this when the next entry of the log is committed. */
  noteCommitted(server: string, { index, kind, payload }: Entry): void {
    if (this.#open.length > 0) this.#open = this.#open.filter((each) => each.index > index);
    if (kind !== "configuration") return;
    const configuration = decodeConfiguration(payload);
    decisionsOverlap(server, this.newest.configuration, { index, configuration });
    this.committed.push({ index, configuration });
  }

  /** True if no configuration waits to be committed, and the newest committed configuration is not joint. */
  get isSettled(): boolean {
    return this.#open.length === 0 && !isJoint(this.newest.configuration);
  }

  /** True if the server is in the newest committed configuration, or in a configuration that may still be committed. */
  mayCount(id: NodeId): boolean {
    return [this.newest, ...this.#open].some(({ configuration }) => membersOf(configuration).includes(id));
  }
}

/**
 * §6: from one configuration to the next "there is no time when both the old and the new can make decisions
 * independently". So the set of voters may change only by way of a joint configuration. This function checks one step,
 * from `before` to `configuration`.
 *
 * For example, a change from the voters {a b c} to {c d e} must pass through a joint configuration that has the
 * voters {c d e} and the outgoing voters {a b c}.
 */
export function decisionsOverlap(server: string, before: Configuration, { index, configuration }: Membership): void {
  if (before.voters.length === 0) return; // the previous configuration is unknown
  const outgoing = isJoint(configuration) ? configuration.votersOutgoing : configuration.voters;
  must(
    isSameSet(outgoing, before.voters) && !(isJoint(before) && isJoint(configuration)),
    "old and new configuration never decide independently (§6)",
    () => `${server} holds ${describeConfiguration(configuration)} at ${index}, after ${describeConfiguration(before)}`,
  );
}

/**
 * A voter that has lost its data must not count, and only the incarnation in the configuration reveals the loss. So a
 * server keeps its listed incarnation for as long as it votes, also as an outgoing voter.
 */
export function votersKeepTheirIncarnations(
  server: string,
  before: Configuration,
  { index, configuration }: Membership,
): void {
  for (const id of [...configuration.voters, ...configuration.votersOutgoing]) {
    const earlier = ofNode(before.identity?.incarnations, id);
    const listed = ofNode(configuration.identity?.incarnations, id);
    must(
      earlier === undefined || listed === earlier,
      "voters keep their incarnations",
      () =>
        `${server} holds ${describeConfiguration(configuration)} at ${index}, where ${id} has the incarnation ${String(listed)} instead of ${String(earlier)}`,
    );
  }
}

/**
 * True if `holds` is true for a majority of the voters and, while the configuration is joint, for a majority of the
 * outgoing voters too (§6). This deliberately duplicates the core's quorum function, so that the invariants can catch
 * bugs in the original.
 */
export function isQuorum({ voters, votersOutgoing }: Configuration, holds: (id: NodeId) => boolean): boolean {
  return isMajority(voters, holds) && (votersOutgoing.length === 0 || isMajority(votersOutgoing, holds));
}

function isMajority(voters: readonly NodeId[], holds: (id: NodeId) => boolean): boolean {
  return 2 * voters.filter(holds).length > voters.length;
}

export function describeConfiguration({ voters, votersOutgoing, learners }: Configuration): string {
  const outgoing = votersOutgoing.length === 0 ? "" : ` from ${votersOutgoing.join(" ")}`;
  return `{${voters.join(" ")}${outgoing}${learners.length === 0 ? "" : `, learners ${learners.join(" ")}`}}`;
}

function isSameSet(a: readonly NodeId[], b: readonly NodeId[]): boolean {
  return a.length === b.length && a.every((id) => b.includes(id));
}

/** An operator's request to a node to change the membership. */
export interface MembershipCall {
  readonly node: NodeId;
  readonly change: MembershipChange;
  /**
   * The simulation marks a change by giving one member an address that no other change uses. The checks search the log
   * for this address to find the change. Null for a deliberately invalid change, and for a change that only removes a
   * server with a corrupt disk.
   */
  readonly uniqueAddress: string | null;
  /** The change may happen only if the current configuration has this log index. Null for an unconditional change. */
  readonly expected: LogIndex | null;
}

/** Checks the answers to membership changes against the committed configurations. */
export class ChangeHistory {
  /** The error message of each refused change, by the change's `uniqueAddress`. */
  readonly #refused = new Map<string, string>();

  /** @param committed the committed configurations in log order; the list grows while the cluster runs. */
  constructor(private readonly committed: readonly Membership[]) {}

  /**
   * Call this when a node answers that the change is done. Checks that:
   * - the returned configuration is committed at the returned index,
   * - applying the change to the previous configuration gives the returned configuration, and
   * - the precondition held.
   */
  doneChangesAreCommitted(
    { node, change, uniqueAddress, expected }: MembershipCall,
    { index, configuration }: CommittedMembership,
  ): void {
    const property = "a change that is done is in the committed configurations";
    const found = this.committed.find((each) => each.index === index)?.configuration;
    must(
      found !== undefined && isSameConfiguration(found, configuration),
      property,
      () =>
        `${node} answers that ${describeConfiguration(configuration)} is committed at ${index}; there is ${found === undefined ? "none" : describeConfiguration(found)}`,
    );
    must(
      !isJoint(configuration),
      property,
      () => `${node} answers ${describeConfiguration(configuration)} at ${index}, which is not the end of a change`,
    );
    const before =
      uniqueAddress === null
        ? this.committed.filter((each) => each.index < index && !isJoint(each.configuration)).at(-1)
        : this.committed[this.committed.findIndex((each) => bears(each.configuration, uniqueAddress)) - 1];
    must(
      before !== undefined,
      property,
      () => `${node} says that ${JSON.stringify(change)} is done; no committed configuration shows it`,
    );
    const plan = planChange(before.configuration, change);
    must(
      "target" in plan && isSameConfiguration(plan.target, configuration),
      property,
      () =>
        `${node} answers ${describeConfiguration(configuration)} at ${index}, which is not the result of applying ${JSON.stringify(change)} to ${describeConfiguration(before.configuration)}`,
    );
    must(
      expected === null || expected === before.index,
      "a change with a precondition is made from that configuration",
      () =>
        `${node} has changed the configuration at ${before.index}, but was asked to change the one at ${String(expected)}`,
    );
  }

  /** Call this when a node answers that the change did not happen and never will. */
  noteRefused({ uniqueAddress }: MembershipCall, message: string): void {
    if (uniqueAddress !== null) this.#refused.set(uniqueAddress, message);
  }

  /** Call this at the end of a run. Checks that no committed configuration, joint or not, contains a refused change. */
  refusedChangesNeverHappened(): void {
    for (const { index, configuration } of this.committed) {
      for (const { address } of Object.values(configuration.nodes)) {
        must(
          !this.#refused.has(address),
          "refused changes never take effect",
          () =>
            `${address} is in the configuration at ${index}; the caller was told: ${String(this.#refused.get(address))}`,
        );
      }
    }
  }
}

function bears({ nodes }: Configuration, mark: string): boolean {
  return Object.values(nodes).some(({ address }) => address === mark);
}

function isSameConfiguration(a: Configuration, b: Configuration): boolean {
  return asEntry(a) === asEntry(b);
}

/**
 * Returns the configuration as text, in a form that can be compared. Encoding it as a log entry and decoding it again
 * sorts the lists, and drops nodes that are not members.
 */
function asEntry(configuration: Configuration): string {
  const { voters, votersOutgoing, learners, nodes } = configuration;
  return JSON.stringify(decodeConfiguration(encodeConfiguration({ voters, votersOutgoing, learners, nodes })));
}
