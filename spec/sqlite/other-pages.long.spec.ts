/** Runs the blocks of the manual that `spec/package/docs` leaves out, because they need a SQLite file. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { type Block, blocksOf, commandsOf, ROOT } from "../package/docs/markdown.js";
import { builtPackage, scratchDirectories } from "./support.js";

const blocksIn = (page: string): Block[] => blocksOf(readFileSync(join(ROOT, page), "utf8"));
const needsFile = ({ note }: Block): boolean => note === "not run: needs a SQLite file";

describe("a reader of the manual", () => {
  const [build, emptyDirectory] = [builtPackage(), scratchDirectories()];

  it("imports a file, restores it and exports it", () => {
    const cwd = emptyDirectory();
    new Database(join(cwd, "app.sqlite")).exec("CREATE TABLE notes AS SELECT 'kept' AS text").close();
    for (const command of blocksIn("docs/operations/backup-and-recovery.md").filter(needsFile).flatMap(commandsOf))
      execFileSync(process.execPath, [join(build(), "cli/main.js"), ...command.split(" ").slice(2)], {
        cwd,
        stdio: "pipe",
      });
    const copy = new Database(join(cwd, "copy.sqlite"));
    expect(copy.prepare("SELECT text FROM notes").all()).toEqual([{ text: "kept" }]);
    copy.close();
  });
});
