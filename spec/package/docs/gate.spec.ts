import { readFileSync } from "node:fs";
import { join } from "node:path";
import { linksOf, readDocuments, ROOT, rowsUnder } from "./markdown.js";

const rows = rowsUnder(readDocuments(), "| rule | its tests in the gate |");

it.each(rows)("the gate has tests of this rule: %s", (_, tests = "") => {
  const paths = linksOf({ path: "spec/README.md", text: tests }).map(({ path }) => path);
  expect(paths).not.toEqual([]);
  for (const path of paths) {
    expect(path).toMatch(/(?<!\.long)\.spec\.ts$/);
    expect(readFileSync(join(ROOT, path), "utf8")).not.toMatch(/^long\(describe/m);
  }
});
