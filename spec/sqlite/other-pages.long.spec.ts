/** Runs the blocks of the manual that `spec/package/docs` leaves out, because they need better-sqlite3. */
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import Database from "better-sqlite3";
import { transformSync } from "esbuild";
import { type Block, blocksOf, commandsOf, ROOT } from "../package/docs/markdown.js";
import { defined } from "../support/defined.js";
import { builtPackage, scratchDirectories } from "./support.js";

const blocksIn = (page: string): Block[] => blocksOf(readFileSync(join(ROOT, page), "utf8"));
const needsDriver = ({ note }: Block): boolean => note === "not run: needs better-sqlite3";

describe("a reader of the manual", () => {
  const [build, emptyDirectory] = [builtPackage(), scratchDirectories()];

  it("tests a SQLite service", () => {
    const blocks = blocksIn("docs/guides/testing.md");
    const [program, output] = blocks.slice(blocks.findIndex(needsDriver));
    const script = join(dirname(build()), "test.mjs");
    writeFileSync(script, transformSync(defined(program).code, { loader: "ts" }).code);
    expect(execFileSync(process.execPath, [script], { encoding: "utf8" }).trimEnd()).toBe(defined(output).code);
  });

  it("imports a file, restores it and exports it", () => {
    const cwd = emptyDirectory();
    new Database(join(cwd, "app.sqlite")).exec("CREATE TABLE notes AS SELECT 'kept' AS text").close();
    for (const command of blocksIn("docs/operations/backup-and-recovery.md").filter(needsDriver).flatMap(commandsOf))
      execFileSync(process.execPath, [join(build(), "cli/main.js"), ...command.split(" ").slice(2)], {
        cwd,
        stdio: "pipe",
      });
    const copy = new Database(join(cwd, "copy.sqlite"));
    expect(copy.prepare("SELECT text FROM notes").all()).toEqual([{ text: "kept" }]);
    copy.close();
  });
});
