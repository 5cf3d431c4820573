import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { ROOT, type Program } from "./markdown.js";

/** How many programs run at a time. Most of them wait for an election, so they need little processor time. */
const PROGRAMS_AT_ONCE = 4;

/** The files of `examples/`. Each begins with a comment whose last part is `Prints:` and the output. */
export function readExamples(root = ROOT): Program[] {
  return readdirSync(join(root, "examples"))
    .filter((name) => name.endsWith(".ts"))
    .map((name) => {
      const source = readFileSync(join(root, "examples", name), "utf8");
      const output = /^ \* Prints:\n((?: \*.*\n)+?) \*\/$/m.exec(source)?.[1];
      if (output === undefined) throw new Error(`examples/${name} doesn't say what it prints`);
      return {
        name: `examples/${name}:1`,
        source,
        output: output
          .trimEnd()
          .split("\n")
          .map((line) => line.replace(/^ \* {0,5}/, ""))
          .join("\n"),
      };
    });
}

/** Runs all programs in order, a few at a time. Returns a promise of each program's output. */
export function startAll<T>(
  all: readonly Program[],
  execute: (program: Program) => Promise<T>,
): ReadonlyMap<Program, Promise<T>> {
  const lanes = Array.from({ length: PROGRAMS_AT_ONCE }, () => Promise.resolve());
  return new Map(
    all.map((program, i) => {
      const lane = i % PROGRAMS_AT_ONCE;
      const output = (lanes[lane] ?? Promise.resolve()).then(() => execute(program));
      lanes[lane] = output.then(
        () => undefined,
        () => undefined,
      );
      return [program, output];
    }),
  );
}
