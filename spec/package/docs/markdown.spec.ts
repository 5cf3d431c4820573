import { usageError, wordsOf } from "./command-line.js";
import { blocksOf, commandsOf, patternOf, programsOf } from "./markdown.js";

describe("the reader of code blocks", () => {
  it("joins blocks that continue each other, keeps their line numbers, and joins their outputs", () => {
    const text = [
      "# t",
      "```ts",
      "a",
      "```",
      "```text",
      "1",
      "```",
      "prose",
      "",
      "<!-- continues -->",
      "",
      "```ts",
      "b",
      "```",
      "```text",
      "2",
      "```",
      "```sh",
      "x",
      "```",
      "```text",
      "no",
      "```",
    ];
    expect(programsOf({ path: "docs/a.md", blocks: blocksOf(text.join("\n")) })).toEqual([
      { name: "docs/a.md:3", source: `\n\na${"\n".repeat(10)}b\n`, output: "1\n2" },
    ]);
  });

  it.each(["quotes lib/a.ts", "not run: needs React"])("takes no program from a block after the note %p", (note) => {
    const blocks = blocksOf(`<!-- ${note} -->\n\n` + "```ts\na\n```\n```text\n1\n```");
    expect(programsOf({ path: "docs/a.md", blocks })).toEqual([]);
  });

  it("reads commands without comments, and joins continued lines", () => {
    const [block] = blocksOf("```sh\n# one\nnpm ci   # two\ncurl \\\n  -s x#y\n```");
    expect(block === undefined ? [] : commandsOf(block)).toEqual(["npm ci", "curl -s x#y"]);
  });

  it("matches output word for word, except for an ellipsis", () => {
    expect("term 3 (leader)\n").toMatch(patternOf("term … (leader)"));
    expect("a\nx\ny\nb\n").toMatch(patternOf("a\n…\nb"));
    expect("a\nb\n").toMatch(patternOf("a\n…\nb"));
    expect("term 3 (leader)\nmore\n").not.toMatch(patternOf("term … (leader)"));
    expect("term\n").not.toMatch(patternOf("t.rm"));
  });
});

describe("the check of command lines", () => {
  it("accepts the same arguments as the command line", async () => {
    expect(await usageError(wordsOf("put k 'two words' --if-absent"))).toBeNull();
    expect(await usageError(["put", "k", "v", "--if-abset"])).toContain("unknown option '--if-abset'");
    expect(await usageError(["member", "ad", "d", "h:1"])).toContain("Did you mean add?");
    expect(await usageError(["--help"])).toContain("Usage: rxraft");
  });

  it("reads a quoted text as one word", () => {
    expect(wordsOf(`a 'b  c' --x="d e" f`)).toEqual(["a", "b  c", "--x=d e", "f"]);
  });
});
