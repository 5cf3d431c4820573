import { existsSync, readFileSync } from "node:fs";
import { dirname, join, normalize } from "node:path";
import { ROOT, isFragment, readDocuments, type Document } from "./markdown.js";

const documents = readDocuments();

/** The targets of a document's links to files and headings of this repository. */
function linksOf({ text }: Document): { readonly file: string; readonly anchor: string }[] {
  return [...withoutCode(text).matchAll(/\]\((?!https?:)([^)#\s]*)#?([^)\s]*)\)/g)].map(
    ([, file = "", anchor = ""]) => ({ file, anchor }),
  );
}

/** The anchors that GitHub gives to a document's headings. */
function anchorsOf({ text }: Document): string[] {
  return [...withoutCode(text).matchAll(/^#+ (.+)$/gm)].map(([, heading = ""]) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w\s-]/g, "")
      .replaceAll(" ", "-"),
  );
}

function withoutCode(text: string): string {
  return text.replaceAll(/^```[^]*?^```$/gm, "");
}

describe.each(documents)("$path", (document) => {
  const links = linksOf(document).map(({ file, anchor }) => ({
    path: file === "" ? document.path : normalize(join(dirname(document.path), file)),
    anchor,
  }));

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

it("the README links to every page of docs/", () => {
  const readme = documents.find(({ path }) => path === "README.md")?.text ?? "";
  expect(documents.filter(({ path }) => path.startsWith("docs/") && !readme.includes(`](${path}`))).toEqual([]);
});
