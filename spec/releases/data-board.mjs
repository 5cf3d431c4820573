// The part of data.check.mjs that concerns a reducer's context: times, users, random numbers, timers and wills.
import assert from "node:assert/strict";
import { openBoard, show } from "./apps.mjs";
import { checkFired, clockAt, stopAll, strictNodesOf, watchInitial } from "./data-members.mjs";

/** What is overdue fires once. The second start is in the far future, and has another `initial`. */
export async function checkBoard(folder, { peers, posts, filled, rung, due, later, farTime, movesTimers }, stores) {
  const nodes = await strictNodesOf(folder, peers);
  const open = (more, program) =>
    Promise.all(
      nodes.map(async (node) => stores.push(await openBoard({ ...node, ...more }, { movesTimers, ...program }))),
    );
  const rows = [...posts, ...Array.from({ length: filled }, (_, i) => show([["~", i], i]))];

  const initial = watchInitial();
  await open({ reporter: initial.reporter });
  for (const store of stores) await checkState(store, rows, [rung, due, []]);
  const { value } = await stores[0].dispatch({ type: "post", key: -1, value: "later" });
  await stopAll(stores);
  initial.check();

  await open({ clock: clockAt(farTime) }, { title: "edited" });
  for (const store of stores) await checkState(store, [show([-1, value]), ...rows], [rung, due, later]);
}

async function checkState(store, rows, rung) {
  await checkFired(store, async () => (await store.read()).rung, rung);
  const { title, posts } = await store.read();
  assert.deepEqual([title, ...[...posts].map(show)], ["as founded", ...rows]);
}
