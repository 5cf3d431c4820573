import { rmSync } from "node:fs";
import { join } from "node:path";
import { findFree } from "../../../lib/cli/cluster.js";
import type { DISK_PROBLEMS } from "../../../lib/events/problems/disk-rules.js";
import { MemoryStorage, StorageError, StorageFullError } from "../../../lib/index.js";
import { restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { NOTES } from "../../ops/http/served-cluster.js";
import { DOCS, MIB, names } from "../../sqlite/disk/support.js";
import { onVolumes } from "../../sqlite/disk/volumes.js";
import { damage, dropLog, Members, until } from "../../sqlite/members.js";
import { defined } from "../../support/defined.js";
import { removeInUse, temporaryDirectory } from "../../support/file-fixture.js";
import { MemoryCluster } from "../../support/memory-cluster.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { catchWarnings } from "../../support/warnings.js";
import type { Cases } from "./case.js";

export const DISK_CASES: Cases<typeof DISK_PROBLEMS> = {
  async filesLost({ sees, seesHealth }) {
    using warnings = catchWarnings(/RXRAFT_FILES_LOST/);
    await using sole = await soleVoter();
    removeInUse(sole.members.nodeOf("a").dataDir);
    await sees([await until(sole.db, ({ hasLostFiles }) => hasLostFiles)], "a");
    await saveBackup(sole.db, sole.backup, { consistency: "stale" });
    await seesHealth([await sole.restore()]);
    expect(warnings).toHaveLength(1);
  },

  async databaseDamaged({ sees, seesHealth }) {
    using warnings = catchWarnings(/RXRAFT_DATABASE_DAMAGED/);
    await using sole = await soleVoter();
    await saveBackup(sole.db, sole.backup);
    await dropLog(sole.db);
    await damage(sole.members, "a");
    const db = await sole.open();
    await expect(db.read((sql) => sql`SELECT body FROM docs`)).rejects.toThrow(StorageError);
    await sees([await until(db, ({ problems }) => problems?.length !== 0)], "a");
    expect([db.metrics.value.unfitReason, warnings.length]).toEqual([null, 1]);
    await seesHealth([await sole.restore()]);
  },

  async databaseFull({ sees, seesHealth }) {
    await using volumes = await onVolumes();
    const grow = () => volumes.cluster.member("a").run("add", "new", 4 * MIB);
    await volumes.leave({ b: 20, c: 20 });
    await sees(volumes.all(), "cluster");
    await expect(grow()).rejects.toThrow(StorageFullError);
    await volumes.leave({});
    await grow();
    await seesHealth(volumes.all());
  },

  async diskFull({ sees, seesHealth }) {
    for (const ids of [["a"], ["a", "b", "c"]]) {
      const cluster = await MemoryCluster.started({ ids });
      await cluster.leader();
      const nodes = cluster.runs.map(({ node }) => node);
      for (const { full } of cluster.runs) full.next("ENOSPC");
      await cluster.advance(1_000);
      await sees(nodes, "a", "A disk is full: writes have stopped");
      for (const { full } of cluster.runs) full.next(null);
      await cluster.advance(1_000);
      await seesHealth(nodes);
      await cluster.stop();
    }
  },

  async diskStalled({ sees, seesHealth }) {
    for (const ids of [["a"], ["a", "b", "c"]]) {
      const cluster = await RolloutCluster.started(NOTES, {}, ids);
      const disk = defined(cluster.disks.get("a"));
      await cluster.settle();
      disk.holdSync();
      const written = (await cluster.leader()).dispatch(["key", "text"]);
      await cluster.settle(4_000);
      await sees(cluster.running, "a");
      disk.releaseSync();
      await cluster.run(written);
      await cluster.settle();
      await seesHealth(cluster.running);
    }
  },

  async diskLow({ sees, seesHealth }) {
    await using volumes = await onVolumes();
    await volumes.leave({ a: 20 });
    await volumes.cluster.member("a").run("add", "new", MIB);
    await sees(volumes.all(), "a");
    expect(volumes.codes()).toEqual([["diskLow"], [], []]);
    await volumes.leave({});
    await seesHealth(volumes.all());
  },

  async snapshotFailed({ sees, seesHealth }) {
    const cluster = await RolloutCluster.started(NOTES);
    await cluster.dispatch(["key", "text"]);
    await cluster.settle();
    const snapshot = () => cluster.run(cluster.store("a").node.takeSnapshot()).finally(() => cluster.settle());
    const saves = jest.spyOn(MemoryStorage.prototype, "saveSnapshot").mockRejectedValue(new StorageFullError("quota"));
    await expect(snapshot()).rejects.toThrow(StorageFullError);
    await sees(cluster.running, "a");
    saves.mockRestore();
    await snapshot();
    await seesHealth(cluster.running);
  },
};

/** A database with one large row, on real files. */
async function soleVoter() {
  const directory = temporaryDirectory();
  const backup = join(directory, "backup");
  const members = new Members(directory, { a: `127.0.0.1:${defined((await findFree(1))[0])}` });
  const open = () => members.open("a", DOCS, { compare: false, storageStallMs: 300_000 });
  const db = await open();
  await db.run("add", "kept", MIB);
  async function restore() {
    const { id, peers, dataDir } = members.nodeOf("a");
    await members.stop(id);
    rmSync(dataDir, { recursive: true, force: true });
    await restoreBackup(backup, { id, peers, dataDir });
    const restored = await open();
    expect(await restored.read(names)).toEqual(["kept"]);
    return restored;
  }
  const close = () => members.stop("a").finally(() => rmSync(directory, { recursive: true }));
  return { members, db, backup, open, restore, [Symbol.asyncDispose]: close };
}
