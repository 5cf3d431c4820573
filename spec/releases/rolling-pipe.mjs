// The part of rolling-database.mjs that concerns the pipe, which runs throughout the upgrade.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { until } from "./common.mjs";

/**
 * The pipe delivers every order and timer, in order and without a gap. Returns a summary.
 * @param sink the file to which the pipe appends
 * @param items of all orders, the oldest first
 */
export async function checkPipe(sink, items) {
  const deliveries = await until("the last timer in the pipe", () => {
    const lines = readFileSync(sink, "utf8").trim().split("\n");
    const all = lines.map((line) => JSON.parse(line));
    return all.some(({ timer }) => timer === items.at(-1)) && all;
  });
  const values = withoutRepeats(deliveries);
  const of = (wanted) => values.filter(({ origin }) => origin === wanted);
  const gaps = of("snapshot").map(({ reason }) => reason);
  assert.deepEqual(gaps, ["start"], "the pipe has a gap");
  const orders = of("dispatch").map(({ user, value }) => user ?? value.item);
  assert.deepEqual(orders, items, "the pipe lacks an order, or has them in another sequence");
  // Plain SQL has no result, and sets no timer.
  const set = of("dispatch").flatMap(({ value }) => value?.item ?? []);
  const fired = of("timer").map(({ timer }) => timer);
  assert.deepEqual(fired.sort(), set.sort(), "the pipe lacks a timer");
  return `the pipe has delivered all ${values.length} values, from ${new Set(deliveries.map(({ pid }) => pid)).size} processes`;
}

/** A repeat must equal the first delivery, whichever build makes it. */
function withoutRepeats(deliveries) {
  const byId = new Map();
  for (const { id, origin, reason, user, timer, now, action, value } of deliveries) {
    const fields = { origin, reason, user, timer, now, action, value };
    assert.deepEqual(fields, byId.get(id) ?? fields, `the pipe has given ${id} two values`);
    byId.set(id, fields);
  }
  return [...byId.values()];
}
