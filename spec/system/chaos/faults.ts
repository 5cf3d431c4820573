import { duration } from "../../../lib/events/words.js";
import { burstProblems, isOverload } from "./overloads.js";
import type { ChaosMember } from "./cluster.js";
import type { LinkCondition } from "./connection.js";
import { corruptLog, corruptSnapshot, diskFull, replace, truncatedLog } from "./disk-faults.js";
import type { NoticedDamage } from "./events.js";
import {
  done,
  type Fault,
  type FaultContext,
  type FaultReport,
  idsExcept,
  nameOf,
  skipped,
  type Victim,
  victimOf,
} from "./fault-context.js";
import { machineTime } from "./machine-time.js";
import type { FaultKind } from "./schedule.js";

const DOWN_MS = [100, 2500] as const;
const STOP_TIMEOUT_MS = 20_000;
const MAX_LEADER_TRIES = 300;

/** Waits for a leader, since an election may be under way. */
const killLeader: Fault = async (context) => {
  let leader: ChaosMember | null = null;
  for (let tries = 0; leader === null && tries < MAX_LEADER_TRIES && !context.signal.aborted; tries += 1) {
    leader = await context.cluster.leader();
    if (leader === null) await context.hold([100, 100]);
  }
  return leader === null ? skipped("there was no leader") : kill(context, { member: leader, isLeader: true });
};

const killAny: Fault = async (context) => kill(context, await victimOf(context, 0));

async function kill(context: FaultContext, victim: Victim): Promise<FaultReport> {
  const { cluster } = context;
  const killed = cluster.kill(victim.member);
  if (victim.isLeader) context.leaderHit();
  await killed;
  await context.hold(DOWN_MS);
  await cluster.run(victim.member);
  return done(`${nameOf(victim)} killed and restarted`);
}

const killAll: Fault = async (context) => {
  const { cluster } = context;
  const killed = Promise.all(cluster.members.map((member) => cluster.kill(member)));
  context.leaderHit();
  await killed;
  await context.hold([100, 1000]);
  await Promise.all(cluster.members.map((member) => cluster.run(member)));
  return done("all nodes killed at once and restarted");
};

const stop: Fault = async (context) => {
  const victim = await victimOf(context, 0.5);
  const { cluster } = context;
  if (victim.isLeader) context.leaderHit();
  const complaint = await cluster.stop(victim.member, STOP_TIMEOUT_MS);
  if (complaint !== null) context.problem(complaint);
  await context.hold(DOWN_MS);
  await cluster.run(victim.member);
  return done(`${nameOf(victim)} stopped and restarted`);
};

export const pause: Fault = async (context) => {
  const victim = await victimOf(context, 0.6);
  const { cluster } = context;
  cluster.signal(victim.member, "SIGSTOP");
  if (victim.isLeader) context.leaderHit();
  await context.hold([500, 7000]);
  cluster.signal(victim.member, "SIGCONT");
  return done(`${nameOf(victim)} suspended with SIGSTOP`);
};

const block: Fault = async (context) => {
  const victim = await victimOf(context, 0.6);
  const ms = context.dice.whole(200, 4000);
  context.cluster.tell(victim.member, { type: "block", ms });
  await context.hold([ms, ms]);
  return done(`a subscriber blocked the event loop of ${nameOf(victim)} for ${ms} ms`);
};

const burst: Fault = async (context) => {
  const { cluster, burstCalls } = context;
  const order = { type: "burst", calls: burstCalls } as const;
  const begunAt = machineTime();
  const answers = await Promise.all(cluster.members.map((member) => cluster.askStore(member, order)));
  const outcomes = answers.filter((answer) => answer.type === "burst");
  for (const answer of answers)
    if (answer.type !== "burst") context.problem(`a node did not survive a burst: ${JSON.stringify(answer)}`);
  for (const problem of burstProblems(outcomes)) context.problem(problem);
  const acknowledged = outcomes.reduce((sum, outcome) => sum + outcome.done, 0);
  const text = `each node dispatched ${burstCalls} actions at once; ${acknowledged} were acknowledged`;
  if (!isOverload(outcomes)) return done(text);
  context.noteOverload(begunAt, Math.max(...outcomes.map(({ endedAt }) => endedAt)));
  return done(`${text}, and the members were overloaded for ${duration(machineTime() - begunAt)}`);
};

const DURATION_MS = [1500, 6000] as const;
/** Damaged bytes may be lost because their connection breaks first. Then the fault damages other bytes. */
const MAX_DAMAGE_TRIES = 30;
const TRY_MS = 3000;
/** A node reconnects within this time, even on a slow machine. */
const RECOVERS_MS = 60_000;

export const isolate: Fault = async (context) => {
  const victim = await victimOf(context, 0.6);
  return around(context, victim, { type: "cut" }, `${nameOf(victim)} isolated`);
};

/** Separates a minority from the other nodes. The leader may be on either side. */
const split: Fault = async (context) => {
  const { cluster, network, dice } = context;
  const first = await victimOf(context, 0.5);
  const size = Math.floor((cluster.members.length - 1) / 2);
  const minority = [first.member.id, ...dice.shuffled(idsExcept(context, [first.member.id])).slice(0, size - 1)];
  network.between(minority, idsExcept(context, minority), { type: "cut" });
  if (first.isLeader) context.leaderHit();
  await context.hold(DURATION_MS);
  network.heal();
  return done(
    `${minority.join(" and ")} isolated from the other nodes${first.isLeader ? ", the leader among them" : ""}`,
  );
};

const oneWay: Fault = async (context) => {
  const { network, dice } = context;
  const victim = await victimOf(context, 0.6);
  const { id } = victim.member;
  const isDeaf = dice.chance(0.5);
  for (const other of idsExcept(context, [id])) {
    if (isDeaf) network.set(other, id, { type: "cut" });
    else network.set(id, other, { type: "cut" });
  }
  if (victim.isLeader) context.leaderHit();
  await context.hold(DURATION_MS);
  network.heal();
  return done(`${nameOf(victim)} ${isDeaf ? "receives no messages" : "sends no messages that arrive"}`);
};

const hold: Fault = async (context) => {
  const victim = await victimOf(context, 0.6);
  return around(
    context,
    victim,
    { type: "hold" },
    `the links of ${nameOf(victim)} stalled, then delivered all messages`,
  );
};

const delay: Fault = async (context) => {
  const { network, dice, cluster } = context;
  const ids = cluster.members.map(({ id }) => id);
  const delayMs = dice.whole(10, 150);
  const jitterMs = dice.whole(0, delayMs);
  network.between(ids, ids, { type: "delay", delayMs, jitterMs });
  await context.hold(DURATION_MS);
  network.heal();
  return done(`every link delayed by ${delayMs} to ${delayMs + jitterMs} ms`);
};

const throttle: Fault = async (context) => {
  const victim = await victimOf(context, 0.6);
  const bytesPerSecond = context.dice.whole(2, 50) * 1024;
  const { network } = context;
  network.between([victim.member.id], idsExcept(context, [victim.member.id]), { type: "throttle", bytesPerSecond });
  await context.hold(DURATION_MS);
  network.heal();
  return done(`the links of ${nameOf(victim)} limited to ${bytesPerSecond} bytes a second`);
};

const reset: Fault = async (context) => {
  const { network, dice, cluster } = context;
  const times = dice.whole(2, 8);
  let count = 0;
  for (let i = 0; i < times; i += 1) {
    const [a, b] = dice.shuffled(cluster.members.map(({ id }) => id));
    count += network.reset(a ?? "", b ?? "");
    await context.hold([50, 400]);
  }
  return count === 0 ? skipped("there was no connection") : done(`${count} connections reset`);
};

/**
 * Flips one bit of a message. The receiver must reject the message, and both nodes must continue over a new
 * connection.
 */
const corrupt: Fault = async (context) => {
  const { network, dice, cluster, events, signal } = context;
  const before = events.noticedDamage.length;
  /** The number of connections at the moment of the damage, by pair of nodes. */
  const opened = new Map<string, number>();
  const noticed = (): NoticedDamage | undefined =>
    events.noticedDamage.slice(before).find(({ from, to }) => opened.has(`${from}>${to}`));
  for (let tries = 0; tries < MAX_DAMAGE_TRIES && noticed() === undefined && !signal.aborted; tries += 1) {
    const [from = "", to = ""] = dice.shuffled(cluster.members.map(({ id }) => id));
    const connections = network.opened(from, to);
    if (network.damage(from, to, 1)) opened.set(`${from}>${to}`, connections);
    await context.until(() => noticed() !== undefined, TRY_MS);
  }
  const pair = noticed();
  if (pair === undefined) {
    if (!signal.aborted)
      context.problem(
        `bytes from one node to another were damaged (${[...opened.keys()].join(", ")}), but no MessageRejected event reported a wrong checksum`,
      );
    return skipped("no damaged frame arrived");
  }
  const { from, to } = pair;
  const connections = opened.get(`${from}>${to}`) ?? 0;
  const isBack = await context.until(() => network.opened(from, to) > connections, RECOVERS_MS);
  if (!isBack && !signal.aborted) context.problem(`${from} opened no new connection to ${to} after a damaged message`);
  return done(`a bit flipped in a message from ${from} to ${to}, which rejected it`);
};

async function around(
  context: FaultContext,
  victim: Victim,
  condition: LinkCondition,
  text: string,
): Promise<FaultReport> {
  const { network } = context;
  const { id } = victim.member;
  network.between([id], idsExcept(context, [id]), condition);
  if (victim.isLeader) context.leaderHit();
  await context.hold(DURATION_MS);
  network.heal();
  return done(text);
}

export const FAULTS: Readonly<Record<FaultKind, Fault>> = Object.freeze({
  "kill-leader": killLeader,
  kill: killAny,
  "kill-all": killAll,
  stop,
  pause,
  block,
  isolate,
  split,
  "one-way": oneWay,
  hold,
  delay,
  throttle,
  reset,
  corrupt,
  "corrupt-log": corruptLog,
  "truncate-log": truncatedLog,
  "corrupt-snapshot": corruptSnapshot,
  "disk-full": diskFull,
  replace,
  burst,
});
