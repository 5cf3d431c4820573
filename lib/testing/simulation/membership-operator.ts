import { MembershipChangeError, NotLeaderError, OverloadedError, StoppedError } from "../../base/errors.js";
import { type Configuration, membersOf, type NodeInfo } from "../../core/configuration.js";
import type { LogIndex, NodeId } from "../../core/entry.js";
import type { MembershipChange } from "../../core/membership.js";
import { ChangeHistory, type MembershipCall } from "../invariants/agreed-log.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { isIntact } from "./mistakes.js";
import type { MembershipOperationName } from "./operators.js";
import type { Dice } from "./plan.js";
import { isOneOf, type ServerRun } from "./run.js";

/** A change that was requested and may still be appended to the log. */
interface OpenChange {
  readonly run: ServerRun;
  readonly names: ReadonlySet<NodeId>;
  /**
   * True if the request went to a follower, which forwards it to the leader. The leader may append the change even
   * after the follower has crashed or timed out.
   */
  readonly isForwarded: boolean;
}

/**
 * A simulated operator who changes the membership. The operator also "wipes" removed servers: shuts them down for good
 * and discards their disks. A server is wiped only when no current or pending configuration can contain it any more.
 */
export class MembershipOperator {
  readonly history: ChangeHistory;
  readonly #open = new Set<OpenChange>();
  #marks = 0;

  constructor(private readonly cluster: SimulatedCluster) {
    this.history = new ChangeHistory(cluster.invariants.log.configurations.committed);
  }

  /**
   * Asks the node of `run` for the kind of change that `name` describes. Returns false if the change is not possible
   * right now, for example because there is no suitable server.
   */
  change(name: MembershipOperationName, run: ServerRun, dice: Dice): boolean {
    if (this.cluster.servers.some(({ isDamaged }) => isDamaged)) return false; // a corrupt server is replaced first
    if (name !== "two changes at once") return this.#ask(run, MEMBERSHIP_CHANGES[name], dice);
    const { move, remove, replace, "add voters": add } = MEMBERSHIP_CHANGES;
    return dice
      .shuffled([move, remove, replace, add])
      .slice(0, 2)
      .every((change) => this.#ask(run, change, dice));
  }

  /**
   * Takes the next step in replacing a server whose disk is corrupt, if there is such a server. If the server is
   * already removed for good, wipes it. If not, asks the leader to replace it.
   */
  repair(leader: ServerRun, dice: Dice): void {
    const rotten = this.cluster.servers.find(({ isDamaged, isRetired }) => isDamaged && !isRetired);
    if (rotten === undefined) return;
    if (this.#isGoneForGood(rotten.id)) rotten.retire();
    else this.#ask(leader, (view) => replacement(view, rotten.id), dice);
  }

  /** Stops and wipes a server that is removed for good. Returns false if there is none. */
  retire(dice: Dice): boolean {
    const gone = this.cluster.servers.filter((server) => !server.isRetired && this.#isGoneForGood(server.id));
    if (gone.length === 0) return false;
    dice.pick(gone).retire();
    return true;
  }

  /** True if no change is under way, and no earlier change can still take effect. */
  get isSettled(): boolean {
    return this.cluster.invariants.log.configurations.isSettled && this.#openChanges.length === 0;
  }

  get #openChanges(): OpenChange[] {
    return [...this.#open].filter(({ run, isForwarded }) => isForwarded || run.process.isAlive);
  }

  #ask(run: ServerRun, make: (view: MembershipView) => WantedChange | null, dice: Dice): boolean {
    const { cluster } = this;
    const { effective: configuration, effectiveIndex: index } = run.node.metrics.value.membership;
    const mark = `#${(this.#marks += 1)}`;
    const wanted = make({
      dice,
      asked: run.server.id,
      configuration,
      index,
      outsiders: (atMost) => this.#outsiders(membersOf(configuration), atMost, dice),
      describe: (id) => ({ address: id + mark, ...(cluster.plan.hasPriorities ? { priority: dice.whole(0, 2) } : {}) }),
      minVoters: dice.chance(0.1) ? 1 : Math.min(3, cluster.nodes),
    });
    if (wanted === null) return false;
    const { change, marked, expected = null } = wanted;
    const names = namesIn(change);
    if (this.#namesAWipedServer(names)) return false;
    const call: MembershipCall = {
      node: run.server.id,
      change,
      uniqueAddress: marked === null ? null : marked + mark,
      expected,
    };
    const open: OpenChange = { run, names, isForwarded: !run.server.isLeading };
    this.#open.add(open);
    const timeoutMs = dice.pick([20, 500, 2000, 5000]);
    // `force` skips the leader's check that the new voters have a working majority. Use it only while all disks are
    // intact, so that the new majority can't depend on a server whose data is lost.
    const force = dice.chance(0.5) && isIntact(cluster);
    const condition = expected === null ? "" : `, if the configuration is at ${expected}`;
    cluster.note(`${run.server.id} is asked for ${JSON.stringify(change)}${condition}`);
    run.follow(
      "changeMembership",
      run.node.changeMembership(change, { timeoutMs, force, ...(expected === null ? {} : { expected }) }),
      (answer) => {
        this.#open.delete(open);
        cluster.guard(() => this.history.doneChangesAreCommitted(call, answer));
      },
      (error) => {
        if (isRefusal(error) || !open.isForwarded) this.#open.delete(open);
        if (isRefusal(error)) this.history.noteRefused(call, error.message);
        else if (!(error instanceof MembershipChangeError)) cluster.fail(error);
      },
    );
    return true;
  }

  /**
   * Returns up to `atMost` servers outside the configuration: former members that are not retired, and new servers
   * with empty disks. May start a new server for this purpose.
   */
  #outsiders(members: readonly NodeId[], atMost: number, dice: Dice): NodeId[] {
    const { cluster } = this;
    const found = cluster.servers
      .filter(({ id, isRetired }) => !isRetired && !members.includes(id))
      .map(({ id }) => id);
    const hasRoom = cluster.servers.length < cluster.nodes + cluster.plan.spareServers;
    if (hasRoom && (found.length === 0 || dice.chance(0.3))) {
      const server = cluster.addServer();
      server.boot();
      found.push(server.id);
    }
    return dice.shuffled(found).slice(0, atMost);
  }

  /**
   * True if `names` includes a wiped server. This can happen when a change is built from a node's outdated
   * configuration. The operator must not request such a change.
   */
  #namesAWipedServer(names: ReadonlySet<NodeId>): boolean {
    const { cluster } = this;
    return [...names].some(
      (id) => cluster.hasEverBeen(id) && !cluster.servers.some((server) => server.id === id && !server.isRetired),
    );
  }

  /**
   * True if the server is removed for good: it is absent from the newest committed configuration, from all
   * configurations that may still be committed, and from all requested changes that may still be appended.
   */
  #isGoneForGood(id: NodeId): boolean {
    const { configurations } = this.cluster.invariants.log;
    if (configurations.committed.length === 0 || configurations.mayCount(id)) return false;
    return !this.#openChanges.some(({ names }) => names.has(id));
  }
}

/** True if the error promises that the change has not happened and never will. */
function isRefusal(error: unknown): error is Error {
  if (error instanceof MembershipChangeError) return error.outcome === "refused";
  return isOneOf(error, [NotLeaderError, OverloadedError, StoppedError]);
}

/** The ids of all servers that the change mentions. */
function namesIn(change: WantedChange["change"]): Set<NodeId> {
  const lists =
    "voters" in change
      ? [change.voters, change.learners, keysOf(change.nodes)]
      : [change.promote, change.demote, change.remove, keysOf(change.add), keysOf(change.setAddress)];
  return new Set(lists.flatMap((list) => list ?? []));
}

function keysOf(table: Readonly<Record<NodeId, unknown>> = {}): NodeId[] {
  return Object.keys(table);
}

/** The information from which the operator builds a change. */
interface MembershipView {
  readonly dice: Dice;
  /** The node that will get the request. */
  readonly asked: NodeId;
  /** The latest configuration that `asked` knows, which may be out of date. `index` is its log index. */
  readonly configuration: Configuration;
  readonly index: LogIndex;
  /** Returns up to `atMost` servers that are not in the configuration: new servers and former members. */
  readonly outsiders: (atMost: number) => readonly NodeId[];
  /**
   * Returns the server's `NodeInfo`, with an address such as `n3#7`. The suffix `#7` is the "mark": it is unique to
   * this change, and lets the simulation find the change in the log.
   */
  readonly describe: (id: NodeId) => NodeInfo;
  /** The change must leave at least this many voters. */
  readonly minVoters: number;
}

/** A change to ask for. */
interface WantedChange {
  readonly change: MembershipChange;
  /** The server whose address contains the mark of this change; null if the change has no mark. */
  readonly marked: NodeId | null;
  readonly expected?: LogIndex;
}

/** Builds each kind of change. A builder returns null if there is no suitable server to change. */
const MEMBERSHIP_CHANGES: Readonly<
  Record<Exclude<MembershipOperationName, "two changes at once">, (view: MembershipView) => WantedChange | null>
> = {
  add({ outsiders, describe }) {
    const [id] = outsiders(1);
    return id === undefined ? null : { change: { add: { [id]: describe(id) } }, marked: id };
  },
  "add a learner"({ outsiders, describe }) {
    const [id] = outsiders(1);
    return id === undefined ? null : { change: { add: { [id]: { ...describe(id), autoPromote: false } } }, marked: id };
  },
  /** Adds servers and promotes them in one request. The change is complete only once they are voters. */
  "add voters"({ dice, outsiders, describe }) {
    const ids = outsiders(dice.whole(1, 2));
    const [first] = ids;
    return first === undefined ? null : { change: { add: described(ids, describe), promote: ids }, marked: first };
  },
  remove(view) {
    const { dice, configuration, minVoters } = view;
    const spare = configuration.voters.length - minVoters;
    const removable = spare > 0 ? [...configuration.voters, ...configuration.learners] : configuration.learners;
    const removed = dice.shuffled(removable).slice(0, dice.whole(1, Math.max(1, Math.min(2, spare))));
    return removed.length === 0 ? null : removal(view, removed);
  },
  "removal of the leader"(view) {
    return view.configuration.voters.includes(view.asked) && view.configuration.voters.length > view.minVoters
      ? removal(view, [view.asked])
      : null;
  },
  promote({ dice, configuration: { learners }, describe }) {
    if (learners.length === 0) return null;
    const id = dice.pick(learners);
    return { change: { promote: [id], setAddress: { [id]: describe(id).address } }, marked: id };
  },
  demote({ dice, configuration: { voters }, describe, minVoters }) {
    if (voters.length <= minVoters) return null;
    const id = dice.pick(voters);
    return { change: { demote: [id], setAddress: { [id]: describe(id).address } }, marked: id };
  },
  move({ dice, configuration, describe }) {
    const moved = dice.shuffled(membersOf(configuration)).slice(0, dice.whole(1, 3));
    const [first] = moved;
    if (first === undefined) return null;
    return { change: { setAddress: Object.fromEntries(moved.map((id) => [id, describe(id).address])) }, marked: first };
  },
  /** A whole new membership: servers stay, leave, join, or change between voter and learner. */
  replace({ dice, configuration, outsiders, describe, minVoters }) {
    const all = dice.shuffled([...membersOf(configuration), ...outsiders(dice.whole(1, 3))]);
    const voters = all.slice(0, dice.whole(Math.min(minVoters, all.length), all.length));
    const rest = all.slice(voters.length);
    const learners = rest.slice(0, dice.whole(0, rest.length));
    const [first] = voters;
    return first === undefined
      ? null
      : { change: { voters, learners, nodes: described([...voters, ...learners], describe) }, marked: first };
  },
  /**
   * The node must refuse the change unless `expected` is the index of the current configuration. In half of the cases,
   * `expected` is the index that the node knows. In the other half, it is deliberately wrong.
   */
  "change with a precondition"(view) {
    const { dice, index } = view;
    const wanted = dice.pick([MEMBERSHIP_CHANGES.move, MEMBERSHIP_CHANGES.remove, MEMBERSHIP_CHANGES.add])(view);
    const expected = dice.chance(0.5) ? index : dice.pick([0, Math.max(0, index - 1), index + 1]);
    return wanted === null ? null : { ...wanted, expected };
  },
  "unlawful change"({ dice, asked, configuration: { voters }, describe }) {
    const changes: readonly MembershipChange[] = [
      { voters: [] },
      { voters: [...voters, STRANGER] },
      { voters: [asked, asked], nodes: { [asked]: describe(asked) } },
      { promote: [STRANGER] },
      { remove: [STRANGER] },
      { setAddress: { [STRANGER]: "somewhere" } },
      { add: { "no id": "somewhere" } },
    ];
    return { change: dice.pick(changes), marked: null };
  },
};

/**
 * Builds a change that replaces `lost`, a server with a corrupt disk. If no other server is available, the change only
 * removes `lost`.
 *
 * A plain removal carries no mark (see `MembershipView.describe`), because the mark would have to go into the address
 * of a remaining member. With one voter already lost, the leader may find it unsafe to change another voter's address.
 * The change would then wait until its timeout, and block all later attempts to repair.
 */
function replacement(view: MembershipView, lost: NodeId): WantedChange | null {
  const [id] = view.outsiders(1).filter((outsider) => outsider !== lost);
  if (!membersOf(view.configuration).includes(lost)) return null;
  if (id === undefined) return { change: { remove: [lost] }, marked: null };
  return { change: { remove: [lost], add: { [id]: view.describe(id) } }, marked: id };
}

/** The id of a server that is in no configuration and never runs. */
const STRANGER = "stranger";

/**
 * Builds a change that removes the servers. The change also puts its mark into the address of one remaining member, so
 * that it can be found in the log (see `MembershipView.describe`).
 */
function removal({ dice, configuration, describe }: MembershipView, removed: readonly NodeId[]): WantedChange | null {
  const staying = membersOf(configuration).filter((id) => !removed.includes(id));
  if (staying.length === 0) return null;
  const marked = dice.pick(staying);
  return { change: { remove: removed, setAddress: { [marked]: describe(marked).address } }, marked };
}

function described(ids: readonly NodeId[], describe: (id: NodeId) => NodeInfo): Record<NodeId, NodeInfo> {
  return Object.fromEntries(ids.map((id) => [id, describe(id)]));
}
