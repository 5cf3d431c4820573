import { rmSync } from "node:fs";
import type { ClusterClient } from "../../../lib/cli/cluster-client.js";
import { exitText } from "../../../lib/cli/cluster.js";
import type { Dice } from "../../../lib/testing/simulation/plan.js";
import type { ChaosCluster, ChaosMember } from "./cluster.js";
import type { EventWatch } from "./events.js";
import type { Network } from "./network.js";

/** Everything that a fault needs. */
export interface FaultContext {
  readonly cluster: ChaosCluster;
  readonly network: Network;
  readonly events: EventWatch;
  /** A client for the current members. */
  readonly admin: ClusterClient;
  /** The random choices of this fault. */
  readonly dice: Dice;
  /** How many actions each member dispatches in a burst. */
  readonly burstCalls: number;
  /** Aborted when the run ends. The fault then only repairs what it broke. */
  readonly signal: AbortSignal;
  /** Waits for a random time in this range, or until the run ends. */
  hold(rangeMs: readonly [number, number]): Promise<void>;
  /** Resolves with true once the condition holds, and with false after the time limit or at the end of the run. */
  until(isSo: () => boolean, withinMs: number): Promise<boolean>;
  /** Call this when the leader can't lead any more. It starts the measurement of the time to the next write. */
  leaderHit(): void;
  /** Reports an overload, in which remote stores may be refused. Both ends are a `machineTime`. */
  noteOverload(from: number, until: number): void;
  /** Reports that the cluster has broken a guarantee. */
  problem(sentence: string): void;
}

/** Describes the fault, or the reason why it was skipped. */
export interface FaultReport {
  readonly isDone: boolean;
  readonly text: string;
  /** The method that was used, if there are several methods for this fault. */
  readonly means?: string;
}

/** Injects one fault and repairs it. */
export type Fault = (context: FaultContext) => Promise<FaultReport>;

export function done(text: string, means?: string): FaultReport {
  return { isDone: true, text, ...(means === undefined ? {} : { means }) };
}

export function skipped(text: string): FaultReport {
  return { isDone: false, text };
}

export interface Victim {
  readonly member: ChaosMember;
  readonly isLeader: boolean;
}

/** Picks the leader with this probability, otherwise any node. */
export async function victimOf({ cluster, dice }: FaultContext, leaderChance: number): Promise<Victim> {
  const leader = await cluster.leader();
  const member = leader !== null && dice.chance(leaderChance) ? leader : dice.pick(cluster.members);
  return { member, isLeader: member.id === leader?.id };
}

/** `the leader n1`, or `n1`. */
export function nameOf({ member, isLeader }: Victim): string {
  return isLeader ? `the leader ${member.id}` : member.id;
}

export function idsExcept({ cluster }: FaultContext, ids: readonly string[]): string[] {
  return cluster.members.map(({ id }) => id).filter((id) => !ids.includes(id));
}

/** Returns how the member's process ended, or null if it still runs after the time limit. */
export async function failsWithin(
  context: FaultContext,
  withinMs: number,
  member: ChaosMember,
): Promise<string | null> {
  let how: string | null = null;
  void context.cluster.exited(member).then((exit) => (how = `it ${exitText(exit)}`));
  await context.until(() => how !== null, withinMs);
  return how;
}

const RETRY_MS = 200;
/** Long enough for a slow machine, because the other nodes work and the log is short. */
const CHANGE_WITHIN_MS = 120_000;

/**
 * Replaces a lost node as an operator does: starts an empty node with a new name, adds it, waits until it votes, and
 * removes the old node.
 */
export async function replaceMember(context: FaultContext, lost: ChaosMember): Promise<ChaosMember> {
  const { cluster, events } = context;
  await cluster.kill(lost);
  const joiner = cluster.plan.joiner();
  await cluster.join(joiner);
  events.follow(joiner);
  await change(context, { add: { [joiner.id]: cluster.plan.infoOf(joiner) } }, (voters) => voters.includes(joiner.id));
  await change(context, { remove: [lost.id] }, (voters) => !voters.includes(lost.id));
  await cluster.forget(lost);
  events.unfollow(lost.id);
  for (const directory of [lost.dataDir, lost.storeDir]) rmSync(directory, { recursive: true, force: true });
  return joiner;
}

/** Repeats the request until the committed configuration has the change. */
async function change(
  { admin }: FaultContext,
  wanted: Readonly<Record<string, unknown>>,
  isMade: (voters: readonly string[]) => boolean,
): Promise<void> {
  let last: unknown = null;
  for (const giveUpAt = performance.now() + CHANGE_WITHIN_MS; ;) {
    const report = await admin.members().catch(() => null);
    const isSettled = report !== null && !report.committed.isJoint && report.committed.index === report.effective.index;
    if (isSettled && isMade(report.committed.members.filter(({ role }) => role === "voter").map(({ id }) => id)))
      return;
    if (performance.now() > giveUpAt)
      throw new Error(
        `the membership was not changed to ${JSON.stringify(wanted)} within ${CHANGE_WITHIN_MS / 1000} s: ${String(last)}`,
      );
    if (isSettled) await admin.leader("POST", "/members", wanted).catch((error: unknown) => (last = error));
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}
