import {
  NotLeaderError,
  OverloadedError,
  StoppedError,
  StorageError,
  TimeoutError,
  TransferError,
} from "../../base/errors.js";
import type { NodeId } from "../../core/entry.js";
import type { SimulatedCluster } from "../simulated-cluster.js";
import { MembershipOperator } from "./membership-operator.js";
import { Dice } from "./plan.js";
import { isOneOf, type ServerRun } from "./run.js";
import { SnapshotFault } from "./server.js";

/** The changes of the membership that a simulated operator asks for. */
export const MEMBERSHIP_OPERATION_NAMES = Object.freeze([
  "add",
  "add a learner",
  "add voters",
  "remove",
  "removal of the leader",
  "promote",
  "demote",
  "move",
  "replace",
  "two changes at once",
  "change with a precondition",
  "unlawful change",
] as const);

export type MembershipOperationName = (typeof MEMBERSHIP_OPERATION_NAMES)[number];

/** All operations of a simulated operator. */
export const OPERATION_NAMES = Object.freeze([
  "snapshot",
  "compaction",
  "transfer",
  "transfer to one",
  "step down",
  "campaign",
  "pause of elections",
  ...MEMBERSHIP_OPERATION_NAMES,
  "retirement",
] as const);

export type OperationName = (typeof OPERATION_NAMES)[number];

/**
 * Simulated human operators, who take snapshots, transfer the leadership, pause elections and change the membership at
 * random times.
 */
export class Operators {
  readonly membership: MembershipOperator;
  /** Decides when the operators act, and which operation they choose. */
  readonly #dice: Dice;
  readonly #repairs: Dice;

  constructor(private readonly cluster: SimulatedCluster) {
    this.#dice = new Dice(cluster.seed, "operators");
    this.#repairs = new Dice(cluster.seed, "repairs");
    this.membership = new MembershipOperator(cluster);
  }

  /**
   * Performs operations at random times, until the faults end. Also starts replacing servers that have a corrupt disk.
   * These repairs continue until the simulation shuts down.
   */
  begin(): void {
    if (this.cluster.plan.operations.length > 0) this.#actLater();
    this.#repairLater();
  }

  #actLater(): void {
    const { plan, faults } = this.cluster;
    faults.later(this.#dice.between(plan.operationGapMs), () => {
      this.#act();
      this.#actLater();
    });
  }

  #repairLater(): void {
    const { cluster } = this;
    cluster.clock.schedule(this.#repairs.between([50, 200]), () => {
      if (cluster.isEnding) return;
      const leader = cluster.servers.flatMap(({ callable }) => callable ?? []).find(({ server }) => server.isLeading);
      if (leader !== undefined) this.membership.repair(leader, this.#repairs);
      this.#repairLater();
    });
  }

  #act(): void {
    const { cluster } = this;
    const name = this.#dice.pick(cluster.plan.operations);
    const dice = cluster.decisions.next("operation", name);
    if (dice === null) return;
    // Prefer the leader, since most operations need it. Sometimes pick any server, to test that followers forward
    // transfers and membership changes.
    const leaders = cluster.servers.filter(({ callable, isLeading }) => callable !== null && isLeading);
    const isForLeaders = isMembershipOperation(name);
    if (isForLeaders && leaders.length === 0 && dice.chance(0.9)) return;
    const server = dice.pick(leaders.length > 0 && dice.chance(isForLeaders ? 0.9 : 0.7) ? leaders : cluster.servers);
    const run = server.callable;
    if (run === null) return;
    cluster.note(`${run.id} is asked for: ${name}`);
    if (this.#do(name, run, dice)) cluster.count("operations", name);
  }

  /** Starts the operation on the node of `run`. Returns false if the operation is not possible right now. */
  #do(name: OperationName, run: ServerRun, dice: Dice): boolean {
    const { node } = run;
    switch (name) {
      case "snapshot":
        this.#takeSnapshot(run);
        return true;
      case "compaction":
        node.compactLog(dice.whole(0, node.metrics.value.applied.index + 5));
        return true;
      case "transfer":
        this.#transfer(run, null, dice);
        return true;
      case "transfer to one":
        this.#transfer(run, dice.pick(this.cluster.servers).id, dice);
        return true;
      case "step down":
        node.stepDown();
        return true;
      case "campaign":
        node.campaign();
        return true;
      case "pause of elections":
        return this.#pauseElections(run, dice);
      case "retirement":
        return this.membership.retire(dice);
      default:
        return this.membership.change(name, run, dice);
    }
  }

  #takeSnapshot(run: ServerRun): void {
    run.follow(
      "takeSnapshot",
      run.node.takeSnapshot(),
      () => undefined,
      (error) => {
        // A storage error is allowed here. If the error stops the node, `SimulatedServer` checks that an injected fault
        // caused it.
        if (!isOneOf(error, [StoppedError, StorageError, SnapshotFault])) this.cluster.fail(error);
      },
    );
  }

  #transfer(run: ServerRun, to: NodeId | null, dice: Dice): void {
    const { cluster } = this;
    const timeoutMs = dice.pick([20, 300, 300, 1000]);
    run.follow(
      "transferLeadership",
      run.node.transferLeadership(to, { timeoutMs }),
      (leader) => cluster.guard(() => cluster.invariants.transferTargetHasLed(leader)),
      (error) => {
        if (!isOneOf(error, [TransferError, NotLeaderError, OverloadedError, StoppedError, TimeoutError]))
          cluster.fail(error);
      },
    );
  }

  /** Pauses the node's elections, for a while or for good. Returns false if they are paused already. */
  #pauseElections({ server, node }: ServerRun, dice: Dice): boolean {
    const { plan, clock } = this.cluster;
    if (node.metrics.value.electionsPaused) return false;
    node.pauseElections();
    if (!plan.forgetsToResume) clock.schedule(dice.between([100, 2000]), () => server.callable?.node.resumeElections());
    return true;
  }
}

function isMembershipOperation(name: OperationName): name is MembershipOperationName {
  return MEMBERSHIP_OPERATION_NAMES.some((each) => each === name);
}

/** True for the operations and faults that make the operators add or remove a server. */
export function changesMembers(name: string): boolean {
  return name === "bit rot" || [...MEMBERSHIP_OPERATION_NAMES, "retirement"].includes(name);
}
