import { readFileSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";

const spec = resolve(__dirname, "../..");
const listed = [...readFileSync(join(__dirname, "README.md"), "utf8").matchAll(/^(\d+)\. /gm)].map(([, number]) =>
  Number(number),
);

it("the scenarios are numbered without gaps", () => {
  expect(listed).toEqual(listed.map((_, i) => i + 1));
});

it("each scenario has a test whose name begins with its number, and each number in a test name is in the list", () => {
  const sources = readdirSync(spec, { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".ts"))
    .map((name) => readFileSync(join(spec, name), "utf8"));
  const tested = new Set(
    sources.flatMap((source) => [...source.matchAll(/['"`]S(\d+)\b/g)].map(([, number]) => Number(number))),
  );
  expect([...tested].toSorted((a, b) => a - b)).toEqual(listed);
});
