import { readFileSync, writeFileSync } from "node:fs";
import { defined } from "./defined.js";

/**
 * For tests that search seeds until one shows a planted mistake. The file `x.seeds.json` beside `x.spec.ts` has the seed
 * with which each test last succeeded. It only changes the order of the search, so a stale seed fails no test.
 */
export class KeptSeeds {
  readonly #file = defined(expect.getState().testPath).replace(/\.spec\.ts$/, ".seeds.json");
  readonly #kept = JSON.parse(readFileSync(this.#file, "utf8")) as Readonly<Record<string, number>>;
  readonly #found: Record<string, number> = {};

  /** Returns the seeds from 1 to `last`, with the current test's kept seed first. */
  upTo(last: number): number[] {
    const kept = this.#kept[currentTest()];
    return seedsUpTo(last).sort((a, b) => Number(b === kept) - Number(a === kept));
  }

  /** Keeps the seed for the current test. Only `npm run test:seeds` writes the file. */
  keep(seed: number): void {
    if (process.env["RXRAFT_KEEP_SEEDS"] === undefined) return;
    this.#found[currentTest()] = seed;
    writeFileSync(this.#file, `${JSON.stringify(this.#found, null, 2)}\n`);
  }
}

export function seedsUpTo(last: number): number[] {
  return Array.from({ length: last }, (_, i) => i + 1);
}

function currentTest(): string {
  return defined(expect.getState().currentTestName);
}
