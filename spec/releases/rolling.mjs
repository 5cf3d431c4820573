/**
 * Upgrades three processes of an earlier release to this build, one by one, while clients write through all of them.
 * It does so for `rxraft serve` and for a store. Usage: node spec/releases/rolling.mjs [release]...
 *
 * While the versions are mixed, each must lead once, and must accept the writes that the other forwards. Each upgraded
 * node must catch up from a snapshot. A node that goes back must read the snapshot and the log that this build has
 * written, and must lead. Then the format rises. In the end, all nodes must hold every acknowledged write.
 */
import { builtReleases } from "./build-release.mjs";
import { ROOT } from "./common.mjs";
import { IDS, othersOf, RollingCluster } from "./rolling-cluster.mjs";
import {
  checkFirstLock,
  checkOldBuild,
  checkRefusals,
  checkUpgrade,
  LOCK_FORMAT,
  OldSession,
} from "./rolling-format.mjs";
import { OldLock } from "./rolling-lock.mjs";

// The clusters mostly wait for elections, so all run at the same time.
await Promise.all((await builtReleases()).flatMap((old) => ["service", "store"].map((kind) => check(old, kind))));

async function check({ release, root, hasClient }, kind) {
  // Secrets came with the same release as the client.
  const hasSecret = hasClient && kind === "service";
  const name = `${release}, ${kind}${hasSecret ? " with a secret" : ""}`;
  await roll(new RollingCluster(kind, { hasSecret }), root, (text) => console.log(`${name}: ${text}`)).catch(
    (cause) => {
      throw new Error(`${name}: the upgrade has failed`, { cause });
    },
  );
}

async function roll(cluster, oldRoot, say) {
  await cluster.start(oldRoot);
  // 14a46ae has no versions. It is format 0, and can't notice a higher one.
  const oldFormat = (await cluster.metricsOf("a")).versions?.agreed.format ?? 0;
  const lock = oldFormat >= LOCK_FORMAT ? await OldLock.take(cluster) : null;
  const session = oldFormat < LOCK_FORMAT && cluster.kind === "store" ? await OldSession.open(cluster) : null;
  for (const id of IDS) {
    await upgrade(cluster, id, () => (lock === null ? id === "b" && checkRefusals(cluster) : lock.check()));
    say(`${id} is upgraded; its snapshot ends at ${(await cluster.metricsOf(id)).snapshot.index}`);
  }
  await rollBack(cluster, "b", oldRoot, () => lock?.check());
  say(`b is rolled back; its snapshot ends at ${(await cluster.metricsOf("b")).snapshot.index}`);
  await cluster.runs.b.stop();
  await cluster.up("b", ROOT);
  const holder = await checkFirstLock(cluster, oldFormat);
  const format = await checkUpgrade(cluster);
  say(`b is upgraded again; the format was ${oldFormat}, and is ${format}`);
  await session?.writeLast();
  await session?.checkExpiry();
  if (oldFormat > 0 && format > oldFormat) {
    await checkOldBuild(cluster, oldRoot);
    say("the old build has met the new format, and has done no harm");
  }
  await lock?.checkHandOver();
  await holder.stop();
  say(await cluster.finish());
}

async function upgrade(cluster, id, checkLocks) {
  await cluster.runs[id].stop(id === "b" ? "SIGKILL" : "SIGTERM");
  await cluster.writesThrough(othersOf(id));
  for (const other of othersOf(id)) await cluster.compact(other);
  await cluster.up(id, ROOT);
  // c is the last node of the earlier release.
  await leadInTurn(cluster, new Set([id, "c"]), checkLocks);
}

async function rollBack(cluster, id, oldRoot, checkLocks) {
  await cluster.compact(id);
  await cluster.writesThrough(IDS);
  await cluster.runs[id].stop();
  await cluster.writesThrough(othersOf(id));
  await cluster.up(id, oldRoot);
  await leadInTurn(cluster, [id, "a"], checkLocks);
}

async function leadInTurn(cluster, leaders, checkLocks) {
  for (const leader of leaders) {
    await cluster.makeLeader(leader);
    await Promise.all([cluster.writesThrough(IDS), checkLocks()]);
  }
}
