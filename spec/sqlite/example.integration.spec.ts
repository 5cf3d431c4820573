import { readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { restoreBackup } from "../../lib/ops/recovery/index.js";
import { unpack } from "../support/tar.js";
import { notes, PROGRAM } from "./example-0.1.0/program.js";
import { clusters } from "./members.js";
import { describeWithSqlite, scratchDirectories } from "./support.js";

const upgraded = (text: string) => ({ ...PROGRAM, migrations: [...PROGRAM.migrations, text] });
describeWithSqlite("the SQLite example of rxraft 0.1.0", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];

  it.each(["stopped", "crashed", "only-log", "backup"])(
    "has stored data that opens with the import: %s",
    async (name) => {
      const [members, directory] = [await cluster("a"), emptyDirectory()];
      unpack(join(__dirname, "example-0.1.0/data.tar.gz"), directory);
      const expected = (JSON.parse(readFileSync(join(directory, "expected.json"), "utf8")) as never)[name];
      const { id, peers, dataDir } = members.nodeOf("a");
      if (name === "backup") await restoreBackup(join(directory, name), { id, peers, dataDir, confirm: () => true });
      else renameSync(join(directory, name), dataDir);

      const db = await members.open("a", PROGRAM);
      expect([await db.read(notes), db.state.value]).toEqual([expected, { version: 2 }]);
      await db.run("add", "three");
      await (await members.open("a", upgraded(""))).migrate(3);
    },
  );
});
