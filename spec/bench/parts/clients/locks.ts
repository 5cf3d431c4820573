import { setTimeout as sleep } from "node:timers/promises";
import { TTL_MS } from "../../../../lib/store/coordination/claim.js";
import { RENEWAL_SHARE } from "../../../../lib/store/coordination/lock.js";
import { keyNames, loadOf, timeOf } from "../../load.js";
import type { Stage } from "../../stage.js";
import { type Contestant, inTurns } from "../../turns.js";
import { cpuMs } from "../../usage.js";
import { addressFor, type Client, startEtcdWithGo, startOtherBuilds, startStore, type System } from "./systems.js";

const PROCESSES = 8;
/** Long enough for the previous holder to queue again, so that a hand-over has the machine to itself. */
const HOLD_MS = 5;
/** The shortest TTL that etcd grants with its default options. */
const SHORT_TTL_MS = 2_000;
const KILLS = 3;
const LOCKS = 1_000;

interface Rivals extends Contestant {
  /** Kills a holder whose TTL has just begun, and returns how much longer than the TTL the next one waits. */
  killHolder(name: string): Promise<number>;
}

/** A hand-over lasts from the holder's call of `release` until the next process has the lock. */
export async function handOver(stage: Stage): Promise<void> {
  const { report } = stage;
  const own = await startRivals(stage, await startStore(stage));
  const etcd = await Promise.all((await startEtcdWithGo(stage)).map((system) => startRivals(stage, system)));
  const all = [own, ...etcd];
  for (const system of await startOtherBuilds(stage)) all.push(await startRivals(stage, system));

  const results = await inTurns(stage, all, [{ callers: PROCESSES }]);
  report.compare("hand-over of a lock among 8 processes: median / p99, ms", all, (each) => [
    ...results.medians(each, "p50Ms"),
    ...results.medians(each, "p99Ms"),
  ]);
  report.budget("median hand-over of a lock over that of etcd's Go client", results.ratios(own, etcd[0], "p50Ms"), {
    atMost: [1],
  });

  stage.progress("killing holders");
  const lateMs = new Map(all.map((each) => [each, [] as number[]]));
  // The systems only wait meanwhile, so they need no turns.
  for (const name of keyNames(KILLS))
    await Promise.all(all.map(async (each) => lateMs.get(each)?.push(await each.killHolder(name))));
  report.compare("after each of 3 `kill -9` of a holder: ms beyond the TTL", all, (each) => lateMs.get(each) ?? []);
  report.budget("slowest hand-over after `kill -9`, ms beyond the TTL", [Math.max(...(lateMs.get(own) ?? []))], {
    atMost: [300],
  });
}

async function startRivals(stage: Stage, system: System): Promise<Rivals> {
  const clients = await startClients(system);
  const contend = async (seconds: number, holdMs: number, nameOf: (client: number) => string) => {
    const order = { seconds, holdMs, ttlMs: TTL_MS.default };
    const asked = clients.map((client, at) =>
      client.ask("contend", { ...order, to: addressFor(system, at), name: nameOf(at) }),
    );
    return (await Promise.all(asked)).flat().sort(([a], [b]) => a - b);
  };
  stage.progress(`warming up ${system.name}`);
  await contend(system.warmUp * stage.setting.warmUpSeconds, 0, (client) => `pair-${client >> 1}`);
  return {
    name: system.name,
    async load({ warmSeconds, seconds }) {
      const holds = await contend(warmSeconds + seconds, HOLD_MS, () => "wanted");
      const gaps = holds.slice(1).map(([gotAt], at) => gotAt - (holds[at]?.[1] ?? NaN));
      if (gaps.some((gap) => gap < 0)) throw new Error(`two clients of ${system.name} have held the lock at once`);
      const counted = gaps.slice(Math.floor((gaps.length * warmSeconds) / (warmSeconds + seconds)));
      return loadOf(counted.length / seconds, counted);
    },
    async killHolder(name) {
      const [holder, order] = [await system.startClient(false), { names: [name], everyMs: 0 }];
      await holder.ask("keep", { ...order, to: addressFor(system, 1), ttlMs: SHORT_TTL_MS });
      const next = clients[0]?.ask("keep", { ...order, to: addressFor(system, 0), ttlMs: TTL_MS.default });
      return (await timeOf(() => Promise.all([holder.kill(), next]))) - SHORT_TTL_MS;
    },
  };
}

export async function heldLocks(stage: Stage): Promise<void> {
  const own = await holdMany(stage, await startStore(stage));
  const etcd = await Promise.all((await startEtcdWithGo(stage)).map((system) => holdMany(stage, system)));
  const holdIn = async (name: string, build: string) => holdMany(stage, await startStore(stage, name, build));
  const others = await stage.otherBuilds(holdIn);
  stage.report.compare(
    "1,000 held locks: entries / ms of the servers' CPU, per second",
    [own, ...etcd, ...others],
    (each) => [each.entries, each.busyMs],
  );
  stage.report.budget("entries per second for 1,000 held locks", [own.entries], { atMost: [8] });
}

/** The locks are taken over one period of renewal. Renewing each on its own would then need the most entries. */
async function holdMany(stage: Stage, system: System): Promise<{ name: string; entries: number; busyMs: number }> {
  stage.progress(`holding locks of ${system.name}`);
  const clients = await startClients(system);
  const periodMs = RENEWAL_SHARE * TTL_MS.default;
  const order = { ttlMs: TTL_MS.default, everyMs: (periodMs * PROCESSES) / LOCKS };
  await Promise.all(
    clients.map((client, at) => {
      const names = keyNames(LOCKS).filter((_, lock) => lock % PROCESSES === at);
      return client.ask("keep", { ...order, to: addressFor(system, at), names });
    }),
  );
  const before = { ...(await system.leader()), cpuMs: cpuMs(system.programs) };
  const seconds = (await timeOf(() => sleep(2 * periodMs))) / 1000;
  const after = { ...(await system.leader()), cpuMs: cpuMs(system.programs) };
  const held = (await Promise.all(clients.map((client) => client.ask("countHeld")))).reduce((a, b) => a + b);
  if (held < LOCKS) throw new Error(`${system.name} has lost ${LOCKS - held} locks`);
  await Promise.all(clients.map((client) => client.kill()));
  const [entries, busyMs] = [(after.index - before.index) / seconds, (after.cpuMs - before.cpuMs) / seconds];
  return { name: system.name, entries, busyMs };
}

function startClients(system: System): Promise<Client[]> {
  return Promise.all(Array.from({ length: PROCESSES }, () => system.startClient(false)));
}
