/**
 * Upgrades three processes of an earlier release to this build, one by one, while clients write through all of them.
 * It does so for `rxraft serve`, a store and a database. Usage: node spec/releases/rolling.mjs [release | newest]...
 *
 * While the versions are mixed, each must lead once, and must accept the writes that the other forwards. Each upgraded
 * node must catch up from a snapshot. A node that goes back must read the snapshot and the log that this build has
 * written, and must lead. Then the format rises. In the end, all nodes must hold every acknowledged write.
 */
import assert from "node:assert/strict";
import { builtReleases } from "./build-release.mjs";
import { PATIENCE_MS, ROOT } from "./common.mjs";
import { Lanes } from "./lanes.mjs";
import { RollingCluster } from "./rolling-cluster.mjs";
import { rollDatabase } from "./rolling-database.mjs";
import {
  checkFirstLock,
  checkOldBuild,
  checkRefusals,
  checkUpgrade,
  COMPARISON_FORMAT,
  LOCK_FORMAT,
  OldSession,
} from "./rolling-format.mjs";
import { checkCommitHints } from "./rolling-hints.mjs";
import { OldLock } from "./rolling-lock.mjs";
import { OldWatch } from "./rolling-watch.mjs";
import { IDS, othersOf } from "./three-nodes.mjs";

const lanes = new Lanes({ min: 2, max: 4 });
const checks = (await builtReleases()).flatMap(checksOf).sort((a, b) => b.seconds - a.seconds);
await Promise.all(checks.map(run));

/** `seconds` is a rough duration, by which the longest checks begin first. */
function checksOf(old) {
  // Secrets came with the same release as the client.
  const { release, root, hasClient: hasSecret, hasQueries, hasDatabase } = old;
  const checks = [];
  const add = (name, seconds, work) => checks.push({ name: `${release}, ${name}`, seconds, work });
  add(hasSecret ? "service with a secret" : "service", 30, (say) =>
    roll(new RollingCluster("service", { hasSecret }), root, say),
  );
  add("store", 35, (say) => roll(new RollingCluster("store"), root, say));
  if (hasQueries) add("database", 45, (say) => rollDatabase(old, say));
  if (hasDatabase) {
    add("hints to this build", 20, (say) => checkCommitHints(root, { intact: root, behind: ROOT }, say));
    add("hints from this build", 20, (say) => checkCommitHints(root, { intact: ROOT, behind: root }, say));
  }
  return checks;
}

async function run({ name, work }) {
  await lanes.enter();
  const limit = setTimeout(() => assert.fail(`${name}: the check has not ended within five minutes`), 5 * PATIENCE_MS);
  try {
    await work((text) => console.log(`${name}: ${text}`));
  } catch (cause) {
    throw new Error(`${name}: the check has failed`, { cause });
  }
  clearTimeout(limit);
  lanes.leave();
}

async function roll(cluster, oldRoot, say) {
  await cluster.start(oldRoot);
  // 14a46ae has no versions. It is format 0, and can't notice a higher one.
  const oldFormat = (await cluster.metricsOf("a")).versions?.agreed.format ?? 0;
  const lock = oldFormat >= LOCK_FORMAT ? await OldLock.take(cluster) : null;
  const session = oldFormat < LOCK_FORMAT && cluster.kind === "store" ? await OldSession.open(cluster) : null;
  const compares = oldFormat >= COMPARISON_FORMAT;
  const watch = compares && cluster.kind === "service" ? await OldWatch.start(cluster, oldRoot) : null;
  const checkMixed = () => Promise.all([lock?.check(), watch?.check(), compares && checkNoDifference(cluster)]);
  for (const id of IDS) {
    await upgrade(cluster, id, () => (lock === null ? id === "b" && checkRefusals(cluster) : checkMixed()));
    say(`${id} is upgraded; its snapshot ends at ${(await cluster.metricsOf(id)).snapshot.index}`);
  }
  await rollBack(cluster, "b", oldRoot, checkMixed);
  say(`b is rolled back; its snapshot ends at ${(await cluster.metricsOf("b")).snapshot.index}`);
  await cluster.runs.b.stop();
  await cluster.up("b", ROOT);
  const holder = await checkFirstLock(cluster, oldFormat);
  const format = await checkUpgrade(cluster);
  say(`b is upgraded again; the format was ${oldFormat}, and is ${format}`);
  await session?.writeLast();
  await session?.checkExpiry();
  if (oldFormat > 0 && format > oldFormat) {
    await checkOldBuild(cluster, oldRoot, oldFormat);
    say("the old build has met the new format, and has done no harm");
  }
  await lock?.checkHandOver();
  await watch?.checkAndStop();
  await holder.stop();
  say(await cluster.finish());
}

async function upgrade(cluster, id, checkMixed) {
  await cluster.runs[id].stop(id === "b" ? "SIGKILL" : "SIGTERM");
  await cluster.writesThrough(othersOf(id));
  for (const other of othersOf(id)) await cluster.compact(other);
  await cluster.up(id, ROOT);
  // c is the last node of the earlier release.
  await leadInTurn(cluster, new Set([id, "c"]), checkMixed);
}

async function rollBack(cluster, id, oldRoot, checkMixed) {
  await cluster.compact(id);
  await cluster.writesThrough(IDS);
  await cluster.runs[id].stop();
  await cluster.writesThrough(othersOf(id));
  await cluster.up(id, oldRoot);
  await leadInTurn(cluster, [id, "a"], checkMixed);
}

async function leadInTurn(cluster, leaders, checkMixed) {
  for (const leader of leaders) {
    await cluster.makeLeader(leader);
    await Promise.all([cluster.writesThrough(IDS), checkMixed()]);
  }
}

/** A build may leave a member of another build unchecked, but must raise no false alarm. */
async function checkNoDifference(cluster) {
  assert.notEqual(await cluster.compare(), "differ", "the members take their states for different");
}
