import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { transpile, type Transpiled } from "../../support/transpile.js";

const PROGRAM = "spec/system/simulate/main.ts";
const COMMIT_RULE = "lib/core/commit.ts";
/** Lets a leader commit entries of older terms by counting (§5.4.2). */
const BROKEN = [" && raft.log.termAt(index) === raft.term", ""] as const;

describe("npm run simulate, with a leader that commits entries of older terms", () => {
  let scripts: Transpiled;
  let broken: Transpiled;
  beforeAll(() => {
    scripts = transpile([PROGRAM, "spec/system/simulate/worker.ts"]);
    const source = readFileSync(COMMIT_RULE, "utf8");
    expect(source.split(BROKEN[0])).toHaveLength(2);
    broken = scripts.variant(COMMIT_RULE, source.replace(...BROKEN));
  });
  afterAll(() => {
    broken.dispose();
    scripts.dispose();
  });

  const simulate = (...args: string[]): { readonly code: number | null; readonly output: string } => {
    const { status, stdout } = spawnSync(process.execPath, [broken.file(PROGRAM), ...args], {
      encoding: "utf8",
      maxBuffer: 1 << 26,
    });
    return { code: status, output: stdout };
  };
  /** The failures in the output, such as `seed 7, turn 31, at 12.5 ms: …`. */
  const verdictsIn = (output: string): string[] =>
    [...output.matchAll(/^FAILED (seed .*)$/gm)].map(([, words = ""]) => words);

  test("fails, and each command that it prints repeats the same failure", () => {
    const first = simulate("--seeds", "4", "--seed", "1", "--turns", "500", "--jobs", "2", "--shrink", "20");
    expect(first.code).toBe(1);
    const commands = [...first.output.matchAll(/^replay it: npm run simulate -- (.*)$/gm)].map(([, args = ""]) => args);
    const verdicts = verdictsIn(first.output);
    expect(commands.length).toBe(verdicts.length);
    expect(commands.length).toBeGreaterThan(0);
    for (const [place, command] of commands.slice(0, 3).entries()) {
      const args = [...command.matchAll(/"([^"]*)"|(\S+)/g)].map(([, quoted, plain]) => quoted ?? plain ?? "");
      const again = simulate(...args);
      expect([again.code, verdictsIn(again.output)]).toEqual([1, [verdicts[place]]]);
      expect(transcriptIn(again.output)).toBe(transcriptIn(first.output, place));
    }
  });
});

/** The transcript of one failure in the output; `place` counts the failures from 0. */
function transcriptIn(output: string, place = 0): string {
  return output.split("\nFAILED ")[place + 1]?.split("\nthe transcript:\n")[1]?.split("\nreplay it: ")[0] ?? "";
}
