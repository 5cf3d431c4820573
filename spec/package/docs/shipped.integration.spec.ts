/** The package has the manual, and no link in it leads outside. */
import { execSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { linksOf, readDocuments, ROOT } from "./markdown.js";

/** What somebody who has tried the examples may have left among them. */
const LEFTOVERS = [
  "examples/orders/data/a/rxraft.json",
  "examples/orders/node_modules/x/package.json",
  "examples/orders/monday.backup",
  "examples/deployment/secrets/tokens",
];
const shipped = packedPaths();

/** What `npm pack` takes from a copy that has leftovers, but no `dist/` and no script to build it. */
function packedPaths(): ReadonlySet<string> {
  const copy = mkdtempSync(join(tmpdir(), "rxraft-shipped-"));
  try {
    for (const name of readdirSync(ROOT).filter((each) => /^(docs|examples|LICENSE|.+\.md)$/.test(each)))
      cpSync(join(ROOT, name), join(copy, name), { recursive: true });
    for (const path of LEFTOVERS) {
      mkdirSync(dirname(join(copy, path)), { recursive: true });
      writeFileSync(join(copy, path), "{}");
    }
    const manifest = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as object;
    writeFileSync(join(copy, "package.json"), JSON.stringify({ ...manifest, scripts: {} }));
    const report = execSync("npm pack --dry-run --json --offline", { cwd: copy, encoding: "utf8" });
    const [{ files }] = JSON.parse(report) as [{ readonly files: readonly { readonly path: string }[] }];
    return new Set(files.map(({ path }) => path));
  } finally {
    rmSync(copy, { recursive: true, force: true });
  }
}

describe("the package", () => {
  it("has every page of the manual", () => {
    const pages = readDocuments().filter(({ path }) => /^(docs|examples)\//.test(path));
    expect(pages.map(({ path }) => path).filter((path) => !shipped.has(path))).toEqual([]);
  });

  it("has the change log", () => {
    expect([...shipped]).toContain("CHANGELOG.md");
  });

  it("has no data, secrets or dependencies of the examples", () => {
    expect(LEFTOVERS.filter((path) => shipped.has(path))).toEqual([]);
  });

  it.each([...shipped].filter((path) => path.endsWith(".md")))("has every file to which %s links", (path) => {
    const links = linksOf({ path, text: readFileSync(join(ROOT, path), "utf8") });
    expect(links.filter((link) => !shipped.has(link.path))).toEqual([]);
  });
});
