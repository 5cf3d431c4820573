// The rolling upgrade of an application with rxraft/sqlite.
import assert from "node:assert/strict";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { PATIENCE_MS, ROOT, scratch, until } from "./common.mjs";
import { DatabaseCluster } from "./database-cluster.mjs";
import { load } from "./load.mjs";
import { agreedFormatOf, checkFormat, checkUpgrade } from "./rolling-format.mjs";
import { checkPipe } from "./rolling-pipe.mjs";
import { IDS } from "./three-nodes.mjs";

/**
 * No call of a running member fails, no row is lost or doubled, and each timer fires once. A client of the release keeps
 * its lock, its key and its query.
 */
export async function rollDatabase(oldRoot, say) {
  const sink = join(scratch(), "piped");
  const cluster = new DatabaseCluster({ count: 1, sink });
  await cluster.start(oldRoot);
  const urls = IDS.map((id) => `${cluster.urlOf(id)}/store`);
  const client = await load(oldRoot, "rxraft/client").connect(urls, {
    timeoutMs: PATIENCE_MS,
    requestTimeoutMs: PATIENCE_MS,
  });
  const [newest, errors] = [client.follow("newest", 5), []];
  newest.subscribe({ error: (error) => errors.push(error) });
  const lock = await client.lock("kept", { ttlMs: 600_000 });
  const placeKeyed = () => client.dispatch(["place", "keyed"], { key: "first" });
  const keyed = await placeKeyed();

  cluster.beginWrites(client);
  await cluster.writesThrough();
  const oldFormat = await agreedFormatOf(cluster, "a");
  await upgrade(cluster, oldRoot);
  await checkFormat(cluster, oldFormat);
  await checkUpgrade(cluster);
  await cluster.endWrites();

  assert.deepEqual(await placeKeyed(), keyed);
  cluster.acknowledged.push((await client.dispatch(["place", "fenced"], { lock })).value);
  for (const id of IDS) {
    const rows = await checkRows(cluster, id);
    await until("the client's query", () => isDeepStrictEqual(newest.value, rows.slice(0, 5)));
  }
  assert.deepEqual(errors, []);
  await cluster.checkEqual();
  const { json: rows } = await cluster.send("a", "GET", "/orders");
  say(await checkPipe(sink, rows.map(({ item }) => item).reverse()));
  await client.stop();
  await cluster.stop();
  say(`all members hold all ${cluster.acknowledged.length} acknowledged rows, and no call has failed`);
}

/** Each build leads, logs a migration, and sends its database to an emptied member of the other. One member goes back. */
async function upgrade(cluster, oldRoot) {
  await cluster.restart("a", ROOT, { migrates: true });
  await cluster.makeLeader("a");
  await cluster.restart("c", oldRoot, { isEmptied: true, migrates: true });
  await cluster.makeLeader("c");
  await cluster.restart("b", ROOT, { isEmptied: true });
  assert.notEqual(await cluster.compare(), "differ", "the members take their rows for different");
  await cluster.restart("a", oldRoot, { signal: "SIGKILL" });
  await cluster.makeLeader("b");
  await cluster.restart("a", ROOT);
  await cluster.restart("c", ROOT, { signal: "SIGKILL" });
}

/** Returns the member's rows, the newest first. */
async function checkRows(cluster, id) {
  const rows = await until(`each timer to have fired once on ${id}`, async () => {
    const { json } = await cluster.send(id, "GET", "/orders");
    return json.every(({ due }) => due === 0) && json;
  });
  for (const [i, { number }] of rows.entries()) assert.equal(number, rows.length - i, `${id} has a gap or a repeat`);
  for (const row of cluster.acknowledged)
    assert.deepEqual(rows.at(-row.number), { ...row, due: 0 }, `${id} has lost the order ${row.item}`);
  return rows;
}
