// An operator upgrades member by member, although the manual says to stop all members. Nothing may be lost.
import assert from "node:assert/strict";
import { join } from "node:path";
import { describe, test } from "node:test";
import { builtCommit } from "./build-release.mjs";
import { cliOf, finish, PATIENCE_MS, request, ROOT, start, until } from "./common.mjs";
import { IDS, ThreeNodes } from "./three-nodes.mjs";

const CASES = [
  { name: "a store of 0.4.0, which doesn't read format 6", root: await builtCommit("2fe6aace"), isDatabase: false },
  { name: "openSqlite of 0.8.0", root: await builtCommit("63525528"), isDatabase: true },
];

class NotesCluster extends ThreeNodes {
  acknowledged = [];

  constructor(isDatabase) {
    super();
    this.isDatabase = isDatabase;
  }

  launch(id, root) {
    const options = { id, nodes: this.ports, dataDir: join(this.folder, id), isDatabase: this.isDatabase };
    return (this.runs[id] = start([join(import.meta.dirname, "notes-member.mjs"), root, JSON.stringify(options)]));
  }

  /** Doesn't wait until the member is ready, because a database that waits for others never is. */
  async upgrade(id) {
    await this.runs[id].stop();
    this.launch(id, ROOT);
    await until(`${id} to know its leader`, async () => (await this.metricsOf(id)).leaderId);
  }

  async write(id) {
    const text = `${id}-${this.acknowledged.length}`;
    await this.send(id, "POST", `/notes/${text}`);
    this.acknowledged.push(text);
  }

  async checkNotes(id) {
    assert.deepEqual((await this.send(id, "GET", "/notes")).json, this.acknowledged, `the notes of ${id}`);
  }

  async checkBlocked(id, members) {
    const message = `${id} takes no writes, because it waits for ${members} to run this release of rxraft.`;
    await until(message, async () => (await this.metricsOf(id)).problems.some((each) => each.message === message));
    const { status, text } = await request(this.ports[id][1], "POST", "/notes/held/1000");
    assert.equal(status, 500);
    assert.match(text, /^TimeoutError/);
    assert.ok(text.includes(message), text);
    const { out, err } = await this.command(id, "status");
    assert.ok(`${out}${err}`.includes(message), `${out}${err}`);
  }

  command(id, ...args) {
    return finish([cliOf(ROOT), ...args, "--endpoint", this.urlOf(id)]);
  }
}

describe("a cluster that is upgraded member by member", { concurrency: true }, () => {
  for (const { name, root, isDatabase } of CASES)
    test(`loses no write of ${name}`, { timeout: 5 * PATIENCE_MS }, async (t) => {
      const cluster = new NotesCluster(isDatabase);
      t.after(() => cluster.stop());
      await cluster.start(root);
      for (const id of IDS) await cluster.write(id);

      await cluster.upgrade("a");
      for (const leader of ["b", "a"]) {
        await cluster.makeLeader(leader);
        await cluster.checkBlocked("a", "b and c");
        for (const id of ["b", "c"]) await cluster.write(id);
      }

      await cluster.upgrade("b");
      for (const id of ["a", "b"]) await cluster.checkBlocked(id, "c");
      await cluster.write("c");
      await cluster.checkNotes("c");

      const removal = await cluster.command("b", "member", "remove", "c");
      assert.equal(removal.code, 0, removal.err);
      for (const id of ["a", "b"]) await cluster.write(id);
      for (const id of ["a", "b"]) {
        await cluster.checkNotes(id);
        const { versions, problems } = await cluster.metricsOf(id);
        assert.equal(versions.agreed.format, 6);
        assert.ok(!problems.some(({ code }) => code === "upgradeBlocked"));
      }
    });
});
