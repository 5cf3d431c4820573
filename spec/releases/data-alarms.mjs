// The part of data.check.mjs that concerns what came with format 7: parked timers and wills.
import assert from "node:assert/strict";
import { openAlarms } from "./alarms.mjs";
import { until } from "./common.mjs";
import { stopAll, strictNodesOf } from "./data-members.mjs";

/** The parked timers stay under the old code. After its correction, each fires once, in the order of their times. */
export async function checkAlarms(folder, { peers, rung, parked }, members) {
  const [node] = await strictNodesOf(folder, peers, { lockWaitMs: 0 });
  for (const isCorrected of [false, true, true]) {
    const store = await openAlarms(node, { isCorrected });
    members.push(store);
    const waiting = isCorrected ? 0 : parked.length;
    await store.read();
    await until(`${waiting} timers`, () => store.metrics.value.application.timers === waiting);
    assert.deepEqual(await store.read(), isCorrected ? [...rung, ...parked] : rung);
    assert.ok(store.metrics.value.versions.agreed.format >= 7);
    await stopAll(members);
  }
}
