import { execFile } from "node:child_process";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { accepted, outcomeCodec } from "../../../lib/store/sqlite/entries.js";
import { bundle } from "../../store/sqlite/bundle.js";
import { addressOf, Cluster, IDS, peersAt } from "../cluster.js";
import type { Program } from "../orders.js";
import type { HoursOrders } from "../programs/keyed-hours.js";
import type { KeyedOrders, KeyedSettings } from "../programs/keyed-member.js";
import { type Kind, TEXT_BYTES } from "../programs/keyed-store.js";
import { requireOptimizedDriver } from "../sqlite-driver.js";
import type { Stage } from "../stage.js";

const KINDS: readonly Kind[] = ["a reducer", "SQLite"];
const KEYS = 1_000_000;
/** After each recovery, one write in so many is repeated. */
const SAMPLE_STEP = 97;
/** The writes return nothing, which each kind encodes in its own way. */
const RESULT_BYTES: Readonly<Record<Kind, number>> = {
  "a reducer": msgpackCodec().encode({ ok: true }).length,
  SQLite: outcomeCodec.encode(accepted(undefined)).length,
};

type Member = Program<KeyedOrders>;

interface KeyedCluster {
  readonly cluster: Cluster<KeyedOrders>;
  readonly peers: Readonly<Record<string, string>>;
  readonly directoryOf: (member: Member) => string;
  readonly rxraft: (...args: string[]) => Promise<unknown>;
  readonly endpoints: readonly string[];
}

/** Three members with a million keys. The part fails if a recovery loses a key, or repeats a write. */
export async function idempotency(stage: Stage): Promise<void> {
  requireOptimizedDriver();
  for (const kind of KINDS) {
    const keyed = await start(stage, kind);
    const { cluster, rxraft, endpoints } = keyed;
    const title = `a million keys with ${kind}`;
    const { leader, follower } = await cluster.roles();
    const emptyBytes = await follower.ask("liveBytes");
    const writing = await longestPause([follower], () => leader.ask("write", { to: KEYS, step: 1 }));
    await requireAll(follower);
    const bytes = ((await follower.ask("liveBytes")) - emptyBytes) / KEYS - TEXT_BYTES - RESULT_BYTES[kind];
    stage.report.budget(`${title}: live bytes for each, beyond its text and its result`, [bytes], { atMost: [64] });
    stage.report.budget(
      `${title}: longest pause of a follower while they are written at the peak rate, ms`,
      [writing],
      { atMost: [50] },
    );
    const snapshot = await longestPause(cluster.members, async () => {
      for (const member of cluster.members) await member.ask("compact");
    });
    const comparison = await longestPause(cluster.members, () => rxraft("compare", ...endpoints));
    await recover(stage, keyed, title);
    const expiry = await longestPause(cluster.members, async () => (await cluster.roles()).leader.ask("expire"));
    const pauses = [snapshot, comparison, expiry];
    stage.report.budget(`${title}: longest pause in a snapshot / a comparison / their expiry, ms`, pauses, {
      atMost: [50, 50, 50],
    });
    for (const member of cluster.members) await member.kill();
  }
}

export async function keyedHours(stage: Stage): Promise<void> {
  requireOptimizedDriver();
  const script = await bundle("spec/bench/programs/keyed-hours.ts", stage.setting.build, stage.emptyDirectory());
  const [perSecond, seconds] = [500, 2 * 3_600];
  for (const kind of KINDS) {
    const program = await stage.startNode<HoursOrders>(script, []).ready();
    const { count, passedSeconds, fullness } = await program.ask("run", { kind, perSecond, seconds });
    if (count !== perSecond * seconds)
      throw new Error(`${String(count)} of ${perSecond * seconds} writes have taken effect`);
    stage.report.budget(`keyed writes a second for two virtual hours, with ${kind}`, [count / passedSeconds], {
      atLeast: [500],
    });
    stage.report.figure(`the same with ${kind}: highest share of the keys' limit`, [fullness]);
    await program.kill();
  }
}

async function start(stage: Stage, kind: Kind): Promise<KeyedCluster> {
  const { build } = stage.setting;
  const script = await bundle("spec/bench/programs/keyed-member.ts", build, stage.emptyDirectory());
  const [peers, httpPorts, root] = [peersAt(await stage.ports(3)), await stage.ports(3), stage.emptyDirectory()];
  const cluster = await Cluster.start<KeyedOrders>(kind, IDS.length, (at) => {
    const node = { id: IDS[at] ?? "", peers, dataDir: join(root, String(at)) };
    const settings: KeyedSettings = { kind, node, httpPort: httpPorts[at] ?? 0 };
    return stage.start<KeyedOrders>(process.execPath, ["--expose-gc", script, JSON.stringify(settings)]).ready();
  });
  return {
    cluster,
    peers,
    directoryOf: (member) => join(root, String(cluster.members.indexOf(member))),
    rxraft: (...args) => promisify(execFile)(process.execPath, [join(build, "cli/main.js"), ...args]),
    endpoints: httpPorts.flatMap((port) => ["--endpoint", `http://${addressOf(port)}`]),
  };
}

/** Kills the leader, replaces a follower's disk, and restores the whole cluster from a backup. */
async function recover(
  stage: Stage,
  { cluster, peers, directoryOf, rxraft, endpoints }: KeyedCluster,
  title: string,
): Promise<void> {
  const seconds: number[] = [];
  const restart = async (...killed: Member[]): Promise<void> => {
    const startedAt = performance.now();
    const members = await Promise.all(killed.map((member) => cluster.restart(member)));
    for (const member of members) await member.ask("count").then(() => member.ask("whenVoter"));
    seconds.push((performance.now() - startedAt) / 1_000);
    for (const member of members) await member.ask("write", { to: KEYS, step: SAMPLE_STEP });
    for (const member of cluster.members) await requireAll(member);
  };
  const wipe = (member: Member): Promise<void> =>
    member.kill().then(() => rmSync(directoryOf(member), { recursive: true }));

  const { leader } = await cluster.roles();
  await leader.kill();
  await restart(leader);
  const { follower } = await cluster.roles();
  await wipe(follower);
  await restart(follower);
  const backup = join(stage.emptyDirectory(), "keys.backup");
  await rxraft("backup", backup, ...endpoints);
  await Promise.all(cluster.members.map(wipe));
  const list = Object.entries(peers).map((peer) => peer.join("="));
  await rxraft(
    "restore",
    backup,
    "--id",
    "a",
    "--peers",
    list.join(),
    "--data",
    directoryOf(cluster.members[0] as Member),
    "--yes",
  );
  await restart(...cluster.members);
  stage.report.figure(`${title}: back after a kill / a lost disk / a restore of all`, seconds, "s");
}

async function requireAll(member: Member): Promise<void> {
  const [count, keys] = [await member.ask("count"), await member.ask("keys")];
  if (count !== KEYS || keys !== KEYS) throw new Error(`a member has ${String(count)} writes and ${String(keys)} keys`);
}

async function longestPause(members: readonly Member[], work: () => Promise<unknown>): Promise<number> {
  const pauses = (): Promise<number[]> => Promise.all(members.map((member) => member.ask("longestPauseMs")));
  await pauses();
  await work();
  return Math.max(...(await pauses()));
}
