import { once } from "node:events";
import { connect, createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { addressOf, IDS, type Member, startRxraft } from "../cluster.js";
import { Delay, Delays } from "../delays.js";
import { medianOf, timeOf } from "../load.js";
import { numbers } from "../report.js";
import type { Stage } from "../stage.js";
import { inTurns, noteFailures, warmUp } from "../turns.js";

const CONDITIONS = [
  { name: "no added delay", syncMs: 0, linkMs: 0 },
  { name: "syncs of 5 ms", syncMs: 5, linkMs: 0 },
  { name: "links of 1 ms each way", syncMs: 0, linkMs: 1 },
  { name: "links of 20 ms each way", syncMs: 0, linkMs: 20 },
];

/** Three times the longest election timeout. */
const STALL_SECONDS = 3;

/** One warm cluster, whose disks and links slow down. */
export async function delays(stage: Stage): Promise<void> {
  const added = new Delays(stage);
  const inner = await stage.ports(4);
  const outer = await added.linksTo(inner);
  const cluster = await startRxraft(stage, "`dispatch`", "dispatch", {
    ports: outer.slice(0, 3),
    options: (at) => ({ listen: addressOf(inner[at]) }),
    env: () => added.diskEnv,
  });
  await warmUp(stage, cluster, 0.6);
  await warmUp(stage, { name: "a follower", load: (order) => cluster.load({ ...order, isOnFollower: true }) }, 0.4);

  const workloads = [{ callers: 1 }, { callers: 1, isOnFollower: true }, { callers: 1024 }];
  const turns = { rounds: Math.min(stage.setting.rounds, 2), seconds: stage.setting.seconds };
  for (const { name, syncMs, linkMs } of CONDITIONS) {
    added.set({ syncMs, linkMs });
    const sync = await (await cluster.roles()).leader.ask("syncMs");
    const roundTrip = await roundTripMs(outer[3] ?? 0, inner[3] ?? 0);
    const results = await inTurns(stage, [cluster], workloads, turns);
    const [onLeader = NaN, onFollower = NaN] = results.medians(cluster, "p50Ms");
    stage.report.row(
      "delays",
      name,
      numbers([sync, roundTrip]),
      numbers([onLeader, onFollower]),
      // The leader syncs while its followers do. A follower also forwards the command, and hears of its commit.
      numbers([onLeader / (sync + roundTrip), onFollower / (sync + 2 * roundTrip)]),
      numbers(results.medians(cluster).slice(2)),
    );
  }
}

/** A follower's caller writes while something stalls. Only a leader whose own disk stalls may go: it hands over. */
export async function stalls(stage: Stage): Promise<void> {
  const disks = IDS.map(() => new Delay(stage));
  const cluster = await startRxraft(stage, "`dispatch`", "dispatch", {
    env: (at) => ({ ...disks[at]?.env, LD_PRELOAD: stage.tool("slow disk") }),
  });
  const stall = async (members: readonly Member[]): Promise<void> => {
    const stalled = disks.filter((_, at) => members.some((member) => member === cluster.members[at]));
    for (const disk of stalled) disk.set(1000 * STALL_SECONDS);
    await sleep(500); // a write begins
    for (const disk of stalled) disk.set(0);
    await sleep(1000 * STALL_SECONDS);
  };
  const harms: Record<string, (leader: Member) => Promise<unknown>> = {
    [`the leader's application blocks for ${STALL_SECONDS} s`]: (leader) =>
      leader.ask("block", { seconds: STALL_SECONDS }),
    "the leader's application hashes 64 passwords": (leader) => leader.ask("hash", { passwords: 64 }),
    [`the leader's disk stalls for ${STALL_SECONDS} s`]: (leader) => stall([leader]),
    [`all disks stall for ${STALL_SECONDS} s`]: () => stall(cluster.members),
  };
  for (const [name, harm] of Object.entries(harms)) {
    const { leader, follower } = await cluster.roles();
    await follower.ask("fill", { count: 100, callers: 1 }); // opens the session
    const term = await leader.ask("term");
    await follower.ask("startWriting");
    await harm(leader);
    const load = await follower.ask("stopWriting");
    noteFailures(stage.report, "a follower", load);
    const elections = (await (await cluster.roles()).leader.ask("term")) - term;
    stage.report.figure(
      `slowest write on a follower while ${name}`,
      [load.slowestMs ?? NaN],
      `ms, elections: ${elections}`,
    );
  }
}

/** Measures a route of the slow link with an echo. */
async function roundTripMs(from: number, to: number): Promise<number> {
  const server = createServer({ noDelay: true }, (socket) => socket.pipe(socket)).listen(to, "127.0.0.1");
  await once(server, "listening");
  const socket = connect({ host: "127.0.0.1", port: from, noDelay: true });
  const echo = (): Promise<unknown> => {
    socket.write("?");
    return once(socket, "data");
  };
  try {
    return await medianOf(21, () => timeOf(echo));
  } finally {
    socket.end();
    server.close();
  }
}
