// What the parts of data.check.mjs share.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { systemClock } from "rxraft";
import { restoreBackup } from "rxraft/recovery";
import { PATIENCE_MS, until } from "./common.mjs";

/** With this, a node does not start if its replay differs from the stored digest. */
export const STRICT = { compare: { strict: true } };

/** Restores the folder's backup, if it has one, and returns the options of its nodes. */
export async function strictNodesOf(folder, peers, restoreOptions) {
  await restoreAnyBackup(folder, peers, restoreOptions);
  return Object.keys(peers).map((id) => ({
    id,
    peers,
    dataDir: join(folder, id),
    requestTimeoutMs: PATIENCE_MS,
    ...STRICT,
  }));
}

export async function restoreAnyBackup(folder, peers, options) {
  const backup = join(folder, "backup");
  if (existsSync(backup)) await restoreBackup(backup, { id: "a", peers, dataDir: join(folder, "a"), ...options });
}

/** Give `reporter` to nodes that have the `initial` of their data. `check` fails if one has taken it for another. */
export function watchInitial() {
  const messages = [];
  return {
    reporter: ({ type, message }) => type === "InitialIgnored" && messages.push(message),
    check: () => assert.deepEqual(messages, []),
  };
}

/** A clock that runs on from this wall time. */
export function clockAt(wallTime) {
  const aheadMs = wallTime - Date.now();
  return { ...systemClock, wallTime: () => Date.now() + aheadMs };
}

/** `read` gives the names of the timers and wills that have fired. Those that were `due` may fire in any order. */
export async function checkFired({ node }, read, [earlier, due, later]) {
  const wanted = [...earlier, ...due, ...later];
  await until(`the timers and wills on ${node.id}`, async () => (await read()).length >= wanted.length);
  const rung = await read();
  const [from, to] = [earlier.length, earlier.length + due.length];
  assert.deepEqual([...rung.slice(0, from), ...rung.slice(from, to).sort(), ...rung.slice(to)], wanted);
}

/** Stops the nodes, stores or processes, and empties the list. */
export async function stopAll(running) {
  await Promise.all(running.splice(0).map((each) => each.stop()));
}
