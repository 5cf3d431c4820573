// What the parts of data.check.mjs share.
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { restoreBackup } from "rxraft/recovery";
import { PATIENCE_MS } from "./common.mjs";

/** With this, a node does not start if its replay differs from the stored digest. */
export const STRICT = { compare: { strict: true } };

/** Restores the folder's backup, if it has one, and returns the options of its nodes. */
export async function strictNodesOf(folder, peers) {
  await restoreAnyBackup(folder, peers);
  return Object.keys(peers).map((id) => ({
    id,
    peers,
    dataDir: join(folder, id),
    requestTimeoutMs: PATIENCE_MS,
    ...STRICT,
  }));
}

export async function restoreAnyBackup(folder, peers) {
  const backup = join(folder, "backup");
  if (existsSync(backup)) await restoreBackup(backup, { id: "a", peers, dataDir: join(folder, "a") });
}

/** Give `reporter` to nodes that have the `initial` of their data. `check` fails if one has taken it for another. */
export function watchInitial() {
  const messages = [];
  return {
    reporter: ({ type, message }) => type === "InitialIgnored" && messages.push(message),
    check: () => assert.deepEqual(messages, []),
  };
}

/** Stops the nodes, stores or processes, and empties the list. */
export async function stopAll(running) {
  await Promise.all(running.splice(0).map((each) => each.stop()));
}
