// Commit hints between two builds.
import assert from "node:assert/strict";
import { cpSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { cliOf, finish, scratch, serve, until } from "./common.mjs";
import { IDS, othersOf, ThreeNodes } from "./three-nodes.mjs";

class Service extends ThreeNodes {
  launch(id, root, electionTimeoutMs = 1000) {
    const more = ["--election-timeout-ms", String(electionTimeoutMs)];
    return (this.runs[id] = serve(root, id, this.ports, join(this.folder, id), { more }));
  }
}

/**
 * a and b start with the build `behind`, from old copies of their directories. They must wait for c, which runs the build
 * `intact`, has the last write, and is slow to campaign.
 */
export async function checkCommitHints(oldRoot, { intact, behind }, say) {
  const cluster = await withOldCopies(oldRoot);
  for (const id of ["c", "a", "b"]) {
    if (id === "c") cluster.launch(id, intact, 60_000);
    else cluster.launch(id, behind);
    await until(`${id} to answer`, () => cluster.send(id, "GET", "/healthz"));
  }
  const flags = ["--type", "ElectionDelayed,NewLeader", "--since", "start", "--count", "1", "--json"];
  const { out } = await finish([cliOf(behind), "events", ...flags, "--endpoint", cluster.urlOf("a")]);
  assert.equal(JSON.parse(out).member, "c", `the members with old copies don't wait for c: ${out}`);
  await cluster.runs.c.stop();
  await cluster.up("c", intact);
  for (const id of IDS)
    await until(`the last write on ${id}`, async () => (await cluster.send(id, "GET", "/kv/last")).text === "kept");
  await cluster.stop();
  say("the members with old copies have waited for the intact one");
}

/** A stopped cluster, in which only c has the last write. */
async function withOldCopies(root) {
  const [cluster, copies] = [new Service(), scratch()];
  await cluster.start(root);
  await cluster.stop();
  cpSync(cluster.folder, copies, { recursive: true });
  await cluster.start(root);
  await until("the last write", () => cluster.send("c", "PUT", "/kv/last", "kept"));
  await cluster.stop();
  for (const id of othersOf("c")) {
    rmSync(join(cluster.folder, id), { recursive: true });
    renameSync(join(copies, id), join(cluster.folder, id));
  }
  return cluster;
}
