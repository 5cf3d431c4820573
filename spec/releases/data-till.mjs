// The part of data.check.mjs that concerns pipes, the users of a member's calls, and plain SQL.
import assert from "node:assert/strict";
import { pipeTransitions } from "rxraft";
import { opsHandler } from "rxraft/ops";
import { show } from "./apps.mjs";
import { until } from "./common.mjs";
import { stopAll, strictNodesOf, watchInitial } from "./data-members.mjs";
import { lineOf, openTill } from "./till.mjs";

/** Each pipe delivers exactly what it owes, with the same ids. One runs at the first start, and both at the second. */
export async function checkTill(folder, { peers, isSql, isCoded, sales, keys, script, owed }, members) {
  const nodes = await strictNodesOf(folder, peers, { lockWaitMs: 0 });
  const initial = watchInitial();
  const open = (node) => openTill({ ...node, reporter: initial.reporter }, { isSql, isCoded });
  for (const pipes of [["behind"], ["behind", "idle"]]) {
    await Promise.all(nodes.map(async (node) => members.push(await open(node))));
    for (const each of members)
      assert.deepEqual((await each.query("sales")).map(show).sort(), sales.toSorted(), `the sales of ${each.node.id}`);
    const store = members.find(({ node }) => node.id === nodes[0].id);
    await checkKeys(store, keys);
    if (script) await checkKeyOfScript(store, script);

    store.transitions.subscribe((transition) => {
      if (transition.origin !== "snapshot") for (const lines of Object.values(owed)) lines.push(lineOf(transition));
    });
    const lastItem = `later ${pipes}`;
    sales.push(show((await store.dispatch(["sell", lastItem])).value));
    for (const name of pipes) await checkPipe(store, name, owed[name].splice(0), lastItem);
    const listed = () => store.metrics.value.application.pipes.map(({ name }) => name);
    await until("the pipes in the metrics", () => listed().sort().join() === "behind,idle");
    await stopAll(members);
  }
  initial.check();
}

async function checkKeys(store, keys) {
  for (const { action, options, outcome } of keys) {
    const { index, value } = await store.dispatch(action, options);
    assert.equal(show({ index, value }), outcome, `the outcome of the key of ${options.user}`);
  }
}

/** Repeats a request of `rxraft sql --write`. */
async function checkKeyOfScript(db, script) {
  const handler = opsHandler(db, { authorize: () => "admin", sql: "write" });
  const post = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(script) };
  const answer = await handler.fetch(new globalThis.Request("http://localhost/sql", post));
  assert.equal((await answer.json()).changes, 1, "the outcome of the key of rxraft sql");
}

async function checkPipe(store, name, wanted, lastItem) {
  const lines = [];
  const consume = (batch) => void lines.push(...batch.map(lineOf));
  const pipe = pipeTransitions(store, name, consume, { maxBacklogBytes: 1 << 20, includeRefusals: true });
  await until(`the last sale in the pipe ${name}`, () => lines.at(-1)?.includes(`'${lastItem}'`));
  await pipe.stop();
  assert.deepEqual(lines, wanted);
}
