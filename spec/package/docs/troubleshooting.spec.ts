import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { ROOT, blocksOf } from "./markdown.js";

const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");
const page = read("docs/operations/troubleshooting.md");

describe("the page on troubleshooting", () => {
  it("quotes only messages that the source has", () => {
    const source = readdirSync(join(ROOT, "lib"), { recursive: true, encoding: "utf8" })
      .filter((path) => path.endsWith(".ts"))
      .map((path) => read(join("lib", path)))
      .join("\n")
      .replaceAll("\\`", "`");
    const inBlocks = blocksOf(page).flatMap(({ language, code }) => (language === "text" ? code.split("\n") : []));
    const inTables = [...page.matchAll(/^\| .*?"([^"]+)"[^|]*\|/gm)].map(([, quote = ""]) => quote);
    // The code joins a message from clauses and values, so each clause is looked up by itself.
    const clauses = [...inBlocks, ...inTables].flatMap((quote) => quote.split(/<\w+>|…|[;:.()]|, but | (?:are|at) /));
    expect(Math.min(inBlocks.length, inTables.length)).toBeGreaterThan(0);
    expect(clauses.filter((clause) => !source.includes(clause.trim()))).toEqual([]);
  });

  it("has advice for exactly the alerts of the example rules", () => {
    const alertsIn = (text: string, pattern: RegExp): string[] => [...new Set(text.match(pattern))].toSorted();
    expect(alertsIn(page, /(?<=`)Rxraft\w+/g)).toEqual(
      alertsIn(read("examples/monitoring/alerts.yml"), /(?<=alert: )\w+/g),
    );
  });
});
