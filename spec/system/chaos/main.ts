import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { createTerminal, EXIT, type Terminal } from "../../../lib/cli/terminal.js";
import { interruptSignal, runTool } from "../../support/tool.js";
import { Chaos } from "./chaos.js";
import { MemberPlan } from "./cluster.js";
import { Guard } from "./guard.js";
import { type ChaosFlags, commandFor, parseFlags, USAGE } from "./options.js";
import { reportLines } from "./report.js";

/** Runs `npm run chaos`: handles signals, makes the run's directory, and prints the report. */
async function main(flags: ChaosFlags): Promise<number> {
  const terminal = createTerminal(flags.json ? process.stderr : process.stdout, process.env);
  const interrupt = interruptSignal();
  const guard = new Guard();
  mkdirSync(flags.data, { recursive: true });
  const directory = mkdtempSync(join(flags.data, "run-"));
  terminal.line(
    `rxraft chaos: ${flags.nodes} processes, ${flags.clients} clients, ${flags.remotes} remote stores, seed ${flags.seed}, fresh data in ${directory}`,
  );
  try {
    const plan = await MemberPlan.open(directory, flags.nodes);
    const scripts = {
      node: fileURLToPath(new URL("./node.js", import.meta.url)),
      remote: fileURLToPath(new URL("./remote.js", import.meta.url)),
    };
    return await run(flags, new Chaos({ flags, plan, scripts, guard, terminal, interrupt }), directory, terminal);
  } finally {
    await guard.close();
  }
}

async function run(flags: ChaosFlags, chaos: Chaos, directory: string, terminal: Terminal): Promise<number> {
  const report = await chaos.run();
  terminal.line("");
  for (const line of reportLines(report, chaos.histogramLines, terminal.style)) terminal.line(line);
  if (flags.json) process.stdout.write(`${JSON.stringify(report, null, 2)}\n`);
  const isGood = report.problems.length === 0;
  if (!isGood) terminal.line(`to repeat the same faults in the same order: ${commandFor(flags)}`);
  if (isGood && !flags.keep) rmSync(directory, { recursive: true, force: true });
  else terminal.line(`data and logs are in ${directory}`);
  return isGood ? EXIT.ok : EXIT.failed;
}

process.exitCode = await runTool(parseFlags, USAGE, main);
