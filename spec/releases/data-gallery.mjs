// The part of data.check.mjs that concerns what came with format 8.
import assert from "node:assert/strict";
import { until } from "./common.mjs";
import { stopAll, strictNodesOf } from "./data-members.mjs";
import { openGallery, playRound } from "./gallery.mjs";

/** Rows, results and timers have their Buffers, objects are still shared, and a bug has its fixed text. */
export async function checkGallery(folder, { peers, isSql, rounds }, members) {
  const [node] = await strictNodesOf(folder, peers, { lockWaitMs: 0 });
  const names = rounds.map(({ name }) => name);
  const timers = new Set();
  for (const onTimer of [undefined, ([type, hash]) => timers.add(`${type} ${hash.toString("hex")}`)]) {
    const store = await openGallery(node, { isSql, onTimer });
    members.push(store);
    for (const round of rounds) assert.deepEqual(await playRound(store, round.name), round);
    assert.deepEqual(await store.query("names"), names);
    assert.ok(store.metrics.value.versions.agreed.format >= 8);
    if (onTimer !== undefined) await until("the migration of the timers", () => timers.size === 2 * names.length);
    await stopAll(members);
  }
  assert.deepEqual(timers, new Set(names.flatMap((name) => [`add ${name}`, `fail ${name}`])));
}
