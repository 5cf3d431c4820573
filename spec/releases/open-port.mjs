/**
 * Takes the change log's steps for the Raft port, under writes: a cluster of the last release that listens beyond
 * loopback gets a sound secret while it is upgraded. Usage: node spec/releases/open-port.mjs
 */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { builtLastRelease } from "./build-release.mjs";
import { ROOT, serve } from "./common.mjs";
import { RollingCluster } from "./rolling-cluster.mjs";
import { IDS } from "./three-nodes.mjs";

const SECRET = randomBytes(32).toString("hex");
const REMARK = "// the secret of the production cluster";

class Cluster extends RollingCluster {
  /** That of the next start of any member. */
  secret;

  launch(id, root) {
    const more = ["--listen", `0.0.0.0:${this.ports[id][0]}`];
    const file = join(this.folder, `${id}.secret`);
    if (this.secret !== undefined) {
      writeFileSync(file, this.secret, { mode: 0o600 });
      more.push("--secret-file", file);
    }
    return (this.runs[id] = serve(root, id, this.ports, join(this.folder, id), { more }));
  }

  /** Restarts these members one by one. Each must then lead, and take the writes of the others. */
  async roll(root, secret, ids = IDS) {
    this.secret = secret;
    for (const id of ids) {
      await this.runs[id].stop();
      await this.up(id, root);
      await this.makeLeader(id);
      await this.writesThrough(IDS);
    }
  }

  async refusalOfThisBuild() {
    await this.runs.a.stop();
    const run = this.launch("a", ROOT);
    assert.equal(await run.ended, 2);
    return run.err;
  }

  openPorts() {
    return Promise.all(
      IDS.map(async (id) => (await this.metricsOf(id)).problems.some(({ code }) => code === "portExposed")),
    );
  }
}

const old = await builtLastRelease();

describe("a cluster of the last release is upgraded member by member", { concurrency: true }, () => {
  test("without a secret", async (t) => {
    const cluster = new Cluster("service");
    t.after(() => cluster.stopWriting().then(() => cluster.stop()));
    await cluster.start(old.root);
    assert.match(await cluster.refusalOfThisBuild(), /"<secret>,none"/);
    await cluster.roll(ROOT, `${SECRET},none`);
    await cluster.roll(old.root, `${SECRET},none`, ["b"]);
    await cluster.roll(ROOT, `${SECRET},none`, ["b"]);
    assert.deepEqual(await cluster.openPorts(), [true, true, true]);
    await cluster.roll(ROOT, SECRET);
    assert.deepEqual(await cluster.openPorts(), [false, false, false]);
    t.diagnostic(await cluster.finish());
  });

  test("with a remark as its secret", async (t) => {
    const cluster = new Cluster("service");
    t.after(() => cluster.stopWriting().then(() => cluster.stop()));
    await cluster.start(old.root);
    cluster.secret = REMARK; // only a member with data takes it
    await cluster.restartAll(old.root);
    assert.match(await cluster.refusalOfThisBuild(), /looks like a remark.*"<new>,<old text>"/);
    await cluster.roll(old.root, `${SECRET},${REMARK}`);
    await cluster.roll(ROOT, SECRET);
    t.diagnostic(await cluster.finish());
  });
});
