/**
 * Upgrades three processes of an earlier release to this build, one by one, while clients write through all of them.
 * Then rolls one back. Usage: node spec/releases/rolling.mjs <commit of the earlier release, or its built checkout>
 *
 * While the versions are mixed, each must lead once, and must accept the writes that the other forwards. Each upgraded
 * node must catch up from a snapshot. The node that goes back must read the snapshot and the log that this build has
 * written, and must lead. In the end, all nodes must hold every acknowledged write at its revision.
 */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { buildRelease } from "./build-release.mjs";
import { allKeys, call, freePorts, ROOT, scratch, serve, until } from "./common.mjs";
import { releases } from "./releases.mjs";

const IDS = ["a", "b", "c"];

const [release] = process.argv.slice(2);
if (release === undefined || !(existsSync(release) || releases().includes(release))) {
  console.error(`usage: node spec/releases/rolling.mjs <${releases().join(", ")}, or the built checkout of a release>`);
  process.exit(2);
}
const oldRoot = existsSync(release) ? resolve(release) : buildRelease(release);
if (oldRoot === null) {
  console.log(`The rolling upgrade is skipped, because this copy of the repository lacks the commit ${release}.`);
  process.exit(0);
}

const folder = scratch();
const nodes = {};
for (const id of IDS) nodes[id] = await freePorts(2);
const runs = {};
/** Every write, in the order of the answers. A write with an `error` may or may not have happened. */
const writes = [];
let isWriting = true;

await Promise.all(IDS.map((id) => up(id, oldRoot)));
const writers = IDS.map(keepWriting);
await writesThrough(IDS);
for (const id of IDS) await upgrade(id);
await rollBack("b");
isWriting = false;
await Promise.all(writers);
await compare();
await Promise.all(IDS.map((id) => runs[id].stop()));
report();

function up(id, root) {
  runs[id] = serve(root, id, nodes, join(folder, id), { more: ["--election-timeout-ms", "1000"] });
  return runs[id].ready();
}

async function keepWriting(id) {
  for (let i = 0; isWriting; i++, await sleep(25)) {
    const write = { id, key: `${id}-${i}`, value: `written through ${id} as ${i}` };
    const outcome = await send(id, "PUT", `/kv/${write.key}`, write.value).then(
      ({ json }) => ({ revision: json.revision, atMs: Date.now() }),
      (error) => ({ error }),
    );
    writes.push({ ...write, ...outcome });
  }
}

/** Waits until each of these nodes has acknowledged five more writes. */
async function writesThrough(ids) {
  const start = writes.length;
  for (const id of ids)
    await until(`writes through ${id}`, () => {
      const own = writes.slice(start).filter((write) => write.id === id);
      if (own.filter(isAcknowledged).length >= 5) return true;
      if (own.at(-1)?.error) throw own.at(-1).error;
      return false;
    });
}

async function upgrade(id) {
  const others = IDS.filter((other) => other !== id);
  await runs[id].stop(id === "b" ? "SIGKILL" : "SIGTERM");
  await writesThrough(others);
  for (const other of others)
    await until(`${other} to compact its log`, () => send(other, "POST", "/snapshot", { compact: true }));
  await up(id, ROOT);
  // c is the last node of the earlier release.
  for (const leader of new Set([id, "c"])) {
    await makeLeader(leader);
    await writesThrough(IDS);
  }
  console.log(`${id} is upgraded; its snapshot ends at ${(await metricsOf(id)).snapshot.index}`);
}

async function rollBack(id) {
  await until(`${id} to compact its log`, () => send(id, "POST", "/snapshot", { compact: true }));
  await writesThrough(IDS);
  await runs[id].stop();
  await writesThrough(IDS.filter((other) => other !== id));
  await up(id, oldRoot);
  for (const leader of [id, "a"]) {
    await makeLeader(leader);
    await writesThrough(IDS);
  }
  console.log(`${id} is rolled back; its snapshot ends at ${(await metricsOf(id)).snapshot.index}`);
}

function makeLeader(id) {
  return until(`${id} to lead`, async () => {
    const { leaderId, leadership } = await metricsOf(id);
    if (leaderId !== null && leaderId !== id) await send(leaderId, "POST", "/transfer", { to: id });
    return leadership?.established;
  });
}

async function compare() {
  await until("a last write", () => send("a", "PUT", "/kv/last", "x"));
  const [first, ...others] = await Promise.all(
    IDS.map((id) => until(`the keys of ${id}`, () => allKeys(runs[id].port))),
  );
  for (const keys of others) assert.deepEqual(keys, first, "the nodes hold different data");
  for (const { key, value, revision } of writes.filter(isAcknowledged))
    assert.deepEqual(first[key], [Buffer.from(value).toString("base64"), revision], `the write of ${key} is lost`);
}

function report() {
  const times = writes.filter(isAcknowledged).map(({ atMs }) => atMs);
  const longestPauseMs = Math.max(...times.slice(1).map((atMs, i) => atMs - times[i]));
  console.log(`All nodes hold all ${times.length} acknowledged writes; ${writes.length - times.length} writes failed.`);
  console.log(`The longest pause was ${longestPauseMs} ms.`);
}

function isAcknowledged({ error }) {
  return error === undefined;
}

async function metricsOf(id) {
  return (await send(id, "GET", "/metrics.json")).json;
}

function send(id, method, route, body) {
  return call(runs[id].port, method, route, body);
}
