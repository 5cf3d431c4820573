/**
 * Upgrades three processes of an earlier release to this build, one by one, while clients write through all of them.
 * It does so for `rxraft serve` of each release, and for a store of the last one. All clusters run at the same time.
 * Usage: node spec/releases/rolling.mjs <commit of an earlier release, or its built checkout>...
 *
 * While the versions are mixed, each must lead once, and must accept the writes that the other forwards. Each upgraded
 * node must catch up from a snapshot. A node that goes back must read the snapshot and the log that this build has
 * written, and must lead. Then a lock raises the format. In the end, all nodes must hold every acknowledged write.
 */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { buildRelease } from "./build-release.mjs";
import { ROOT } from "./common.mjs";
import { releases } from "./releases.mjs";
import { IDS, othersOf, RollingCluster } from "./rolling-cluster.mjs";
import { checkFirstLock, checkOldBuildStops, checkRefusals, OldSession } from "./rolling-format.mjs";

const given = process.argv.slice(2);
if (given.length === 0 || !given.every((release) => existsSync(release) || releases().includes(release))) {
  console.error(
    `usage: node spec/releases/rolling.mjs <${releases().join(", ")}, or the built checkout of a release>...`,
  );
  process.exit(2);
}
await Promise.all(given.map(checkRelease));

async function checkRelease(release) {
  const oldRoot = existsSync(release) ? resolve(release) : await buildRelease(release);
  if (oldRoot === null)
    return console.log(`${release} is skipped, because this copy of the repository lacks that commit.`);
  const checkKind = (kind) => {
    const say = (text) => console.log(`${release}, ${kind}: ${text}`);
    return roll(new RollingCluster(kind), oldRoot, say).catch((cause) => {
      throw new Error(`the upgrade of a ${kind} from ${release} has failed`, { cause });
    });
  };
  await Promise.all((release === given.at(-1) ? ["service", "store"] : ["service"]).map(checkKind));
}

async function roll(cluster, oldRoot, say) {
  await cluster.start(oldRoot);
  // 14a46ae has no versions. It is format 0, and can't notice a higher one.
  const oldFormat = (await cluster.metricsOf("a")).versions?.agreed.format ?? 0;
  const session = cluster.kind === "store" ? await OldSession.open(cluster) : null;
  for (const id of IDS) {
    await upgrade(cluster, id);
    say(`${id} is upgraded; its snapshot ends at ${(await cluster.metricsOf(id)).snapshot.index}`);
  }
  await rollBack(cluster, "b", oldRoot);
  say(`b is rolled back; its snapshot ends at ${(await cluster.metricsOf("b")).snapshot.index}`);
  await cluster.runs.b.stop();
  await cluster.up("b", ROOT);
  const holder = await checkFirstLock(cluster, oldFormat);
  say("b is upgraded again, and a lock has raised the format");
  await session?.writeLast();
  await Promise.all([session?.checkExpiry(), oldFormat > 0 && checkOldBuildStops(cluster, oldRoot)]);
  await holder.stop();
  say(await cluster.finish());
}

async function upgrade(cluster, id) {
  await cluster.runs[id].stop(id === "b" ? "SIGKILL" : "SIGTERM");
  await cluster.writesThrough(othersOf(id));
  for (const other of othersOf(id)) await cluster.compact(other);
  await cluster.up(id, ROOT);
  // c is the last node of the earlier release.
  for (const leader of new Set([id, "c"])) {
    await cluster.makeLeader(leader);
    await Promise.all([cluster.writesThrough(IDS), id === "b" && checkRefusals(cluster)]);
  }
}

async function rollBack(cluster, id, oldRoot) {
  await cluster.compact(id);
  await cluster.writesThrough(IDS);
  await cluster.runs[id].stop();
  await cluster.writesThrough(othersOf(id));
  await cluster.up(id, oldRoot);
  for (const leader of [id, "a"]) {
    await cluster.makeLeader(leader);
    await cluster.writesThrough(IDS);
  }
}
