import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT, isFragment, linksOf, readDocuments, withoutCode, type Document } from "./markdown.js";

const documents = readDocuments();

/** The anchors of a document's headings. One with code in it doesn't count, because GitHub and TypeDoc name it differently. */
function anchorsOf({ text }: Document): string[] {
  return [...withoutCode(text).matchAll(/^#+ ([^`\n]+)$/gm)].map(([, heading = ""]) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w\s-]/g, "")
      .replaceAll(" ", "-"),
  );
}

describe.each(documents)("$path", (document) => {
  const links = linksOf(document);

  it("links to files that exist", () => {
    expect(links.filter(({ path }) => !existsSync(join(ROOT, path)))).toEqual([]);
  });

  it("links to headings that exist", () => {
    const isBroken = ({ path, anchor }: (typeof links)[number]): boolean => {
      const target = documents.find((each) => each.path === path);
      return anchor !== "" && (target === undefined || !anchorsOf(target).includes(anchor));
    };
    expect(links.filter(isBroken)).toEqual([]);
  });

  it("has code blocks of the languages that the suite checks", () => {
    const languages = document.blocks.filter((block) => !isFragment(block)).map(({ language }) => language);
    expect(languages.filter((language) => !["ts", "sh", "text"].includes(language))).toEqual([]);
  });

  it("quotes source files as they are", () => {
    const unindented = (text: string): string => text.replaceAll(/^ +/gm, "");
    for (const { note, code } of document.blocks) {
      const path = /^quotes (.+)/.exec(note)?.[1];
      if (path !== undefined) expect(unindented(readFileSync(join(ROOT, path), "utf8"))).toContain(unindented(code));
    }
  });
});
