// The part of data.check.mjs that concerns what came with format 6: packed keys, deferred foreign keys, the files
// `final-state` and `rxraft.peers`, and the ancestry of a restored cluster.
import assert from "node:assert/strict";
import { KeyReusedError } from "rxraft";
import { until } from "./common.mjs";
import { stopAll, strictNodesOf } from "./data-members.mjs";
import { openDepot, outcomeOf, runPipe } from "./depot.mjs";

/** The sole member has its items and keys, also after a write and a restart. */
export async function checkDepot(folder, expected, running) {
  const { peers, isEdited, items, keys, format, addedPeers, piped } = expected;
  const [node] = await strictNodesOf(folder, peers, { lockWaitMs: 0 });
  for (const isLast of [false, true]) {
    // An edited reducer meets the default, with which a sole member keeps its final state.
    const compare = isEdited && !isLast ? {} : node.compare;
    const store = await openDepot({ ...node, peers: { ...peers, ...addedPeers }, compare }, expected);
    running.push(store);
    assert.deepEqual(await store.query("items"), items, "the items");
    await checkKeys(store, keys);
    assert.deepEqual(await store.query("items"), items, "the items after the repeated keys");
    if (isLast) break;

    assert.equal(store.metrics.value.versions.agreed.format, format, "the agreed format");
    const [name, options] = ["later", { key: "later" }];
    keys.push({ name, options, outcome: await outcomeOf(store, name, options) });
    items.push(isEdited ? "LATER" : name);
    if (addedPeers) await checkEditOfPeers(store, Object.keys(addedPeers));
    if (piped) await checkPipe(store, piped);
    await stopAll(running);
  }
}

/** The same action gets its first outcome, and another one is refused. */
async function checkKeys(store, keys) {
  for (const { name, options, outcome } of keys) {
    assert.equal(await outcomeOf(store, name, options), outcome, `the outcome of the key ${JSON.stringify(options)}`);
    await assert.rejects(store.dispatch(["put", "another item"], options), KeyReusedError);
  }
}

/** `peers` also lists a member that was removed. That is merely out of date, so only the added nodes are a problem. */
async function checkEditOfPeers({ metrics }, added) {
  const subjects = () => metrics.value.problems.flatMap(({ code, subject }) => (code === "peersDiffer" ? subject : []));
  await until("the edit of peers to be a problem", () => subjects().length > 0);
  assert.deepEqual(subjects(), added, "the edits of peers");
}

/** The backlog has the keys with which another pipe has delivered it, before and after a restore. */
async function checkPipe(store, piped) {
  const { lines, pipe } = runPipe(store, "behind");
  await until("the last item in the pipe", () => lines.at(-1)?.startsWith("later "));
  await pipe.stop();
  assert.deepEqual(lines.slice(0, piped.length), piped, "the piped keys");
}
