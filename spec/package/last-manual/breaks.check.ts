/** Each break has its upgrade step in the change log. The other checks see to it that each still fails. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "../docs/markdown.js";
import { BREAKS } from "./breaks.js";
import { breaksOf, KINDS } from "./cases.js";

const { version } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as { readonly version: string };
const sections = readFileSync(join(ROOT, "CHANGELOG.md"), "utf8").split(/^## /m);
const items = sections.find((section) => section.startsWith(`${version}\n`))?.match(/^- .+/gm) ?? [];

it("every break is of a kind that is checked", () => {
  expect(KINDS.flatMap(breaksOf).toSorted()).toEqual(Object.keys(BREAKS).toSorted());
});

it(`for every break, an item of the change log of ${version} names it, and gives the step in a further sentence`, () => {
  const hasStep = (text: string): boolean =>
    text !== "" && items.some((item) => item.includes(text) && /\.\** \S/.test(item.slice(item.indexOf(text))));
  expect(Object.entries(BREAKS).filter(([, text]) => !hasStep(text))).toEqual([]);
});
