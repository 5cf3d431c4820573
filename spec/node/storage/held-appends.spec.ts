import { rmSync } from "node:fs";
import { MemoryDisk, MemoryStorage, type Storage } from "../../../lib/index.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { commands } from "../../../lib/testing/storage-fixture.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import "../../support/without-disk-threads.js";

test.each(["memory", "files"])(
  "a storage in %s keeps no commit of entries that a subclass holds back",
  async (kind) => {
    const [disk, path] = [new MemoryDisk(), temporaryDirectory()];
    const identity = { clusterId: "rxraft", nodeId: "a" };
    const create = (): Storage => (kind === "memory" ? new MemoryStorage(disk) : new FileStorage({ path }));
    const storage = create();
    await storage.open(identity);
    const hardState = { term: 3, votedFor: null };
    await storage.append({ id: 1, hardState, truncateAfter: null, entries: commands(1, 5, 2) });
    await storage.close();
    // The held append would continue the log, or replace its end.
    for (const last of [
      { index: 6, term: 2 },
      { index: 4, term: 3 },
    ]) {
      const holding = create();
      await holding.open(identity);
      holding.saveCommit?.(last, true);
      await holding.close();
      const next = create();
      expect((await next.open(identity)).commit).toBeUndefined();
      await next.close();
    }
    rmSync(path, { recursive: true });
  },
);
