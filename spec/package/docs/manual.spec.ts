/** Rules for the manual as a whole. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { defined } from "../../support/defined.js";
import { readDocuments, ROOT } from "./markdown.js";
import { sourcesIn } from "./sources.js";

const pages = readDocuments().filter(({ path }) => path.startsWith("docs/"));

it("docs/README.md lists every page", () => {
  const contents = defined(pages.find(({ path }) => path === "docs/README.md"));
  const isListed = (path: string): boolean => contents.text.includes(`](${path.slice("docs/".length)})`);
  expect(pages.filter((page) => page !== contents && !isListed(page.path)).map(({ path }) => path)).toEqual([]);
});

it.each(pages.filter(({ path }) => /^docs\/(guides\/|getting-started|concepts)/.test(path)))(
  "$path names no release and no format, because the page about upgrades has those",
  ({ text }) => {
    const release = /(?<![\w.-])0\.\d+\.\d+(?![.\d]*\d)|\b(14a46ae|31703e7e|9f8f2c74|558c4bf2)/;
    const format = /\bformats? \d|\bformat to \d/i;
    expect(text.split("\n").filter((line) => release.test(line) || format.test(line))).toEqual([]);
  },
);

it("messages and comments cite only pages that exist", () => {
  const cited = [...sourcesIn("lib"), ...sourcesIn("examples")].flatMap(
    ({ text }) => text.match(/\bdocs\/[\w/-]+\.md/g) ?? [],
  );
  expect(cited).toContain("docs/reference/events.md");
  expect(cited.filter((path) => !existsSync(join(ROOT, path)))).toEqual([]);
});
