import type { Profiler } from "node:inspector";
import { basename } from "node:path";
import type { Breakdown } from "./costs.js";

export interface Script {
  readonly url: string;
  readonly source: string;
}

/** A comment, or in the group a step: a string, a name, a keyword or a number. */
const TOKEN = /(?<![^\s([])(?:\/\/.*|\/\*[^]*?\*\/)|("(?:[^"\\\n]|\\.)*"|[\w$]+)/g;
/** The comment with which the bundler begins each source file. */
const REGION = /^\/\/#region (\S+)$/gm;

/**
 * Counts how often the tokens of each function have run. So neither comments nor the length of names matter.
 * @param coverage V8's block coverage, which may include other scripts.
 */
export function countSteps(scripts: readonly Script[], coverage: readonly Profiler.ScriptCoverage[]): Breakdown {
  const steps: Breakdown = {};
  for (const { url, functions } of coverage) {
    const script = scripts.find((each) => each.url === url);
    if (script === undefined) continue;
    const blocks = blocksOf(script, functions);
    const innermost = new Int32Array(script.source.length).fill(-1);
    for (const [at, { startOffset, endOffset }] of blocks.entries()) innermost.fill(at, startOffset, endOffset);
    for (const { index, 1: step } of script.source.matchAll(TOKEN)) {
      const block = blocks[innermost[index] ?? -1];
      if (step !== undefined && block !== undefined && block.count > 0)
        steps[block.name] = (steps[block.name] ?? 0) + block.count;
    }
  }
  return steps;
}

/** Each block has the name of its function, and comes before the blocks inside it. */
function blocksOf(
  { url, source }: Script,
  functions: readonly Profiler.FunctionCoverage[],
): (Profiler.CoverageRange & { readonly name: string })[] {
  const regions = [...source.matchAll(REGION)];
  // The range of <instance_members_initializer> also spans the methods between the fields.
  const written = functions.filter(({ functionName }) => !functionName.startsWith("<"));
  return written
    .flatMap(({ functionName, ranges }) => {
      const file = regions.findLast(({ index }) => index < (ranges[0]?.startOffset ?? 0))?.[1] ?? url;
      // The bundler appends $1 to a name that two files use.
      const name = `${basename(file)} ${functionName.replace(/\$\d+/, "") || "(anonymous)"}`;
      return ranges.map((range) => ({ name, ...range }));
    })
    .sort((a, b) => a.startOffset - b.startOffset || b.endOffset - a.endOffset);
}
