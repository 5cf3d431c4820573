import { existsSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { parseArgs } from "node:util";
import { createTerminal, EXIT } from "../../lib/cli/terminal.js";
import { integerFlag, runTool } from "../support/tool.js";
import { MEASUREMENTS, type Part } from "./measurements.js";
import { type Result, tableOf } from "./table.js";

interface BenchFlags {
  readonly parts: readonly Part[];
  readonly rounds: number;
  readonly seconds: number;
  /** Directories with other builds of the library. */
  readonly against: readonly string[];
  readonly stateMegabytes: readonly number[];
  readonly json: boolean;
}

const PARTS = Object.keys(MEASUREMENTS) as Part[];
const WIDTH = Math.max(...PARTS.map((part) => part.length));

const USAGE = `npm run bench -- [part …] [options]

Measures this library. Nodes and callers share this machine: compare builds, not machines.

Parts (default: all):
${PARTS.map((part) => `  ${part.padEnd(WIDTH)}   ${MEASUREMENTS[part].title}`).join("\n")}

  --rounds <count>      how often each part runs; the table shows medians (default 3)
  --seconds <count>     how long each load lasts (default 2)
  --state-mb <size>     the size of the state in the part "state" (default: 1, then 10, then 100)
  --against <build>     also measure the build in this directory, such as ../other-clone/dist; the builds alternate.
                        May be given more than once. "--against .build/lib" compares this build with itself, which
                        shows how much the ratios vary by chance.
  --json                print every measured value as JSON
  --help                this text
`;

/** Reads the command line. Returns null if it asks for help. @throws {Error} that says which flag is wrong. */
function parseFlags(args: readonly string[]): BenchFlags | null {
  const text = { type: "string" } as const;
  const { values, positionals } = parseArgs({
    args: [...args],
    allowPositionals: true,
    options: {
      rounds: text,
      seconds: text,
      "state-mb": text,
      against: { type: "string", multiple: true },
      json: { type: "boolean" },
      help: { type: "boolean", short: "h" },
    },
  });
  if (values.help === true) return null;
  const against = values.against ?? [];
  for (const build of against)
    if (!existsSync(join(build, "index.js")))
      throw new Error(
        `--against: ${build} has no index.js; run \`npm run build\` in that clone and name its dist directory`,
      );
  return {
    parts: positionals.length === 0 ? PARTS : positionals.map(partOf),
    rounds: integerFlag("rounds", values.rounds, 1, 1000, 3),
    seconds: values.seconds === undefined ? 2 : secondsOf(values.seconds),
    stateMegabytes:
      values["state-mb"] === undefined ? [1, 10, 100] : [integerFlag("state-mb", values["state-mb"], 1, 10_000, 1)],
    against,
    json: values.json === true,
  };
}

function secondsOf(text: string): number {
  const seconds = Number(text);
  if (!(seconds > 0 && seconds <= 3600)) throw new Error(`--seconds: "${text}" is not a number above 0 and up to 3600`);
  return seconds;
}

function partOf(name: string): Part {
  const part = PARTS.find((each) => each === name);
  if (part === undefined) throw new Error(`there is no part "${name}"; the parts are ${PARTS.join(", ")}`);
  return part;
}

async function main({ parts, rounds, seconds, stateMegabytes, against, json }: BenchFlags): Promise<number> {
  const notes = createTerminal(process.stderr, process.env);
  const builds = [
    new URL("../../lib/", import.meta.url).href,
    ...against.map((build) => `${pathToFileURL(resolve(build)).href}/`),
  ];
  const all: Result[] = [];
  for (const part of parts) {
    const { title, measure } = MEASUREMENTS[part];
    const result: Result = { title, runs: builds.map(() => []) };
    for (let round = 0; round < rounds; round += 1) {
      // The builds alternate, so that a machine that slows down affects all of them.
      for (const [i, build] of builds.entries()) {
        notes.progress(
          `${title}: round ${round + 1} of ${rounds}${builds.length === 1 ? "" : `, build ${i + 1} of ${builds.length}`}`,
        );
        const directory = emptyDirectory();
        try {
          result.runs[i]?.push(await measure({ build, seconds, stateMegabytes, directory }));
        } finally {
          rmSync(directory, { recursive: true, force: true });
        }
      }
    }
    notes.progress("");
    all.push(result);
  }
  if (json) process.stdout.write(`${JSON.stringify({ builds: ["this build", ...against], results: all }, null, 2)}\n`);
  else process.stdout.write(`${tableOf(all, ["this build", ...against])}\n`);
  return EXIT.ok;
}

/**
 * Makes a directory below the working directory. The system's temporary directory may be in memory, where a sync costs
 * nothing.
 */
function emptyDirectory(): string {
  mkdirSync(".rxraft", { recursive: true });
  return mkdtempSync(".rxraft/bench-");
}

process.exitCode = await runTool(parseFlags, USAGE, main);
