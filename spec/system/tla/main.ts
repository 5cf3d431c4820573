import { parseArgs } from "node:util";
import { EXIT } from "../../../lib/cli/terminal.js";
import { count, duration } from "../../../lib/events/words.js";
import type { RaftEvent } from "../../../lib/core/events.js";
import { integerFlag, runTool } from "../../support/tool.js";
import { checkModel, findsMistake, MISTAKES, MODELS } from "./model.js";
import { record } from "./record.js";
import { whyTlcIsMissing } from "./tlc.js";
import { checkTrace, incarnationsOf } from "./trace.js";

const USAGE = `npm run tla -- [options]

Simulates clusters, one for each seed, and lets TLC check their events against a TLA+ specification of Raft.

  --seeds <count>    the number of seeds (default 10)
  --seed <number>    the first seed; the other seeds are the next numbers (default: random; the program prints it)
  --turns <count>    how many turns each node runs while faults occur (default 800)
  --model <minutes>  checks the specification itself instead, for this time; then plants mistakes in it
  --help             this text

Exit codes: 0 every check passed, 1 a check failed or TLC is missing.
`;

interface Flags {
  readonly seed: number;
  readonly seeds: number;
  readonly turns: number;
  readonly modelMinutes: number | null;
}

function parseFlags(args: readonly string[]): Flags | null {
  const text = { type: "string" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: { seeds: text, seed: text, turns: text, model: text, help: { type: "boolean", short: "h" } },
  });
  if (values.help === true) return null;
  return {
    seed: integerFlag("seed", values.seed, 0, 0xffff_ffff, Math.floor(Math.random() * 1_000_000_000)),
    seeds: integerFlag("seeds", values.seeds, 1, 100_000, 10),
    turns: integerFlag("turns", values.turns, 1, 10_000, 800),
    modelMinutes: integerFlag("model", values.model, 1, 10_000, null),
  };
}

async function main(flags: Flags): Promise<number> {
  const missing = whyTlcIsMissing();
  if (missing !== null) {
    process.stderr.write(`${missing}\n`);
    return EXIT.failed;
  }
  const hasPassed =
    flags.modelMinutes === null ? await checkRuns(flags) : checkModels(flags.modelMinutes) && checkMistakes();
  return hasPassed ? EXIT.ok : EXIT.failed;
}

async function checkRuns({ seed: first, seeds, turns }: Flags): Promise<boolean> {
  const totals: Record<string, number> = {};
  let passed = 0;
  for (let seed = first; seed < first + seeds; seed += 1) {
    const { events, failure } = await record(seed, turns);
    const { accepted, refused } = checkTrace(events);
    const counts = { events: accepted.length, ...countsOf(events) };
    for (const [name, count] of Object.entries(counts)) totals[name] = (totals[name] ?? 0) + count;
    if (refused === null) {
      print(`seed ${seed}: TLC accepts ${countsText(counts)}`);
    } else {
      print(`seed ${seed}: TLC REFUSES the last of these events of ${refused.nodeId}:`);
      const before = accepted.filter(({ nodeId }) => nodeId === refused.nodeId).slice(-10);
      for (const event of [...before, refused])
        print(`  ${JSON.stringify({ ...event, at: undefined, wallTime: undefined })}`);
    }
    if (failure !== null) print(`seed ${seed}: the simulation FAILED: ${failure}`);
    if (refused === null && failure === null) passed += 1;
    else print(`  repeat: npm run tla -- --seeds 1 --seed ${seed} --turns ${turns}`);
  }
  print(`${passed} of ${seeds} runs passed in ${duration(performance.now())}: ${countsText(totals)}`);
  return passed === seeds;
}

function countsOf(events: readonly RaftEvent[]): Record<string, number> {
  const count = (test: (event: RaftEvent) => boolean): number => events.filter(test).length;
  const incarnations = incarnationsOf(events);
  return {
    leaders: count(({ type }) => type === "ElectionWon"),
    transfers: count(({ type }) => type === "LeadershipTransferStarted"),
    configurations: count((event) => event.type === "LatestLog" && event.origin === "membership"),
    restarts: count(({ type }) => type === "NodeStarted") - incarnations.size,
    "lost disks": [...incarnations.values()].flat().length - incarnations.size,
    "installed snapshots": count(({ type }) => type === "SnapshotInstalled"),
  };
}

function countsText(counts: Readonly<Record<string, number>>): string {
  return Object.entries(counts)
    .map(([name, total]) => `${count(total)} ${name}`)
    .join(", ");
}

/** Gives each search an equal share of the remaining time. */
function checkModels(minutes: number): boolean {
  const models = Object.entries(MODELS);
  for (const [at, [name, model]] of models.entries()) {
    const share = (60 * minutes - performance.now() / 1000) / (models.length - at);
    const { violated, states, depth, isComplete, output } = checkModel(model, {
      seconds: Math.max(1, Math.floor(share)),
    });
    if (violated !== null) {
      print(`${output}\n${name}: the specification VIOLATES ${violated}`);
      return false;
    }
    print(
      `${name}: no violation in ${count(states)} states, depth ${depth}, ${isComplete ? "complete" : "not complete"}`,
    );
  }
  return true;
}

function checkMistakes(): boolean {
  for (const mistake of MISTAKES) {
    const isFound = findsMistake(mistake);
    print(`TLC ${isFound ? "refuses" : "DOES NOT REFUSE"} a specification that ${mistake.name}`);
    if (!isFound) return false;
  }
  return true;
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

process.exitCode = await runTool(parseFlags, USAGE, main);
