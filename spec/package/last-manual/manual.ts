/** The manual and the examples of the last release, from the history of the repository. */
import { execFileSync } from "node:child_process";
import { mkdirSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { builtOnce } from "../../support/built-once.js";
import { defined } from "../../support/defined.js";
import { blocksOf, type Document, ROOT } from "../docs/markdown.js";

const commit = defined(process.env["RXRAFT_LAST_RELEASE"], "the last release; use `npm run test:last-manual`");

/** A folder with the release's README.md, SECURITY.md, docs/ and examples/. */
export const MANUAL_ROOT = builtOnce("last-manual", (cwd) => {
  const paths = ["README.md", "SECURITY.md", "docs", "examples"];
  const input = execFileSync("git", ["archive", commit, ...paths], { cwd: ROOT, maxBuffer: Infinity });
  mkdirSync(cwd);
  execFileSync("tar", ["-xf", "-"], { cwd, input });
});

export function readManual(): Document[] {
  return readdirSync(MANUAL_ROOT, { recursive: true, encoding: "utf8" })
    .filter((path) => path.endsWith(".md"))
    .toSorted()
    .map((path) => {
      const text = readFileSync(join(MANUAL_ROOT, path), "utf8");
      return { path, text, blocks: blocksOf(text) };
    });
}
