// The part of data.check.mjs that concerns a reducer's context: times, users, random numbers, timers and wills.
import assert from "node:assert/strict";
import { systemClock } from "rxraft";
import { openBoard, show } from "./apps.mjs";
import { until } from "./common.mjs";
import { stopAll, strictNodesOf, watchInitial } from "./data-members.mjs";

/** What is overdue fires once. The second start is in the far future, and has another `initial`. */
export async function checkBoard(folder, { peers, posts, filled, rung, due, later, farTime }, stores) {
  const nodes = await strictNodesOf(folder, peers);
  const open = (more, program) =>
    Promise.all(nodes.map(async (node) => stores.push(await openBoard({ ...node, ...more }, program))));
  const rows = [...posts, ...Array.from({ length: filled }, (_, i) => show([["~", i], i]))];

  const initial = watchInitial();
  await open({ reporter: initial.reporter });
  for (const store of stores) await checkState(store, rows, [rung, due, []]);
  const { value } = await stores[0].dispatch({ type: "post", key: -1, value: "later" });
  await stopAll(stores);
  initial.check();

  const aheadMs = farTime - Date.now();
  await open({ clock: { ...systemClock, wallTime: () => Date.now() + aheadMs } }, { title: "edited" });
  for (const store of stores) await checkState(store, [show([-1, value]), ...rows], [rung, due, later]);
}

/** The timers and wills that were `due` may fire in any order. */
async function checkState(store, rows, [earlier, due, later]) {
  const wanted = [...earlier, ...due, ...later];
  await until(
    `the timers and wills on ${store.node.id}`,
    async () => (await store.read()).rung.length >= wanted.length,
  );
  const { title, posts, rung } = await store.read();
  const [from, to] = [earlier.length, earlier.length + due.length];
  assert.deepEqual([...rung.slice(0, from), ...rung.slice(from, to).sort(), ...rung.slice(to)], wanted);
  assert.deepEqual([title, ...[...posts].map(show)], ["as founded", ...rows]);
}
