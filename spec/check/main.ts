import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { HttpClient } from "../../lib/cli/http-client.js";
import { findFree, planCluster, planJoiner, LocalCluster, tailOf } from "../../lib/cli/cluster.js";
import { createTerminal, EXIT, messageOf } from "../../lib/cli/terminal.js";
import { integerFlag, interruptSignal, runTool } from "../support/tool.js";
import { Check } from "./check.js";

interface CheckFlags {
  /** The parent of the directory that this run makes for its data. */
  readonly data: string;
  readonly keys: number;
  readonly deadlineS: number;
}

const USAGE = `npm start -- --check [options]

Checks a cluster of three processes on fresh data: writes through all nodes, kills the leader half-way and restarts it, moves
leadership, replaces a node, reads every acknowledged write back from each node, and looks for gaps in the events.

  --keys <count>           the number of keys to write (default 10000)
  --deadline-s <seconds>   the check fails if it takes longer (default 180)
  --data <directory>       where the nodes keep their data and logs (default .rxraft)
  --help                   this text

Exit codes: 0 every check passed, 1 a check failed (data and logs are kept), 2 wrong usage, 130 interrupted.
`;

/** Reads the command line. Returns null if it asks for help. @throws {Error} that says which flag is wrong. */
function parseFlags(args: readonly string[]): CheckFlags | null {
  const text = { type: "string" } as const;
  const { values } = parseArgs({
    args: [...args],
    options: { data: text, keys: text, "deadline-s": text, help: { type: "boolean", short: "h" } },
  });
  if (values.help === true) return null;
  return {
    data: values.data ?? ".rxraft",
    keys: integerFlag("keys", values.keys, 100, 10_000_000, 10_000),
    deadlineS: integerFlag("deadline-s", values["deadline-s"], 1, 86_400, 180),
  };
}

const SOCKETS_PER_NODE = 64;
const REQUEST_TIMEOUT_MS = 15_000;
const EVENT_BUFFER = 262_144;
const STOP_TIMEOUT_MS = 15_000;

/**
 * Runs the check and resolves with the exit code. Leaves no process behind; keeps data and logs when the check fails.
 */
async function main({ data, keys, deadlineS }: CheckFlags): Promise<number> {
  const terminal = createTerminal(process.stdout, process.env);
  const interrupt = interruptSignal();
  mkdirSync(data, { recursive: true });
  const directory = mkdtempSync(join(data, "check-"));
  const ports = await findFree(8);
  const extraArgs = [
    "--event-buffer",
    String(EVENT_BUFFER),
    "--snapshot-entries",
    String(Math.ceil(keys / 4)),
    "--keep-entries",
    String(Math.ceil(keys / 20)),
  ];
  const plan = { dataDir: directory, clusterId: "rxraft-check", extraArgs };
  const members = planCluster({ ...plan, raftPorts: ports.slice(0, 3), httpPorts: ports.slice(3, 6) });
  const joiner = planJoiner(plan, "d", ports[6] ?? 0, ports[7] ?? 0);
  const cluster = new LocalCluster(members, fileURLToPath(new URL("../../lib/cli/main.js", import.meta.url)));
  const client = new HttpClient(SOCKETS_PER_NODE, REQUEST_TIMEOUT_MS);
  const deadline = AbortSignal.timeout(deadlineS * 1000);
  const signal = AbortSignal.any([interrupt, deadline]);
  const startedAt = performance.now();
  terminal.line(`rxraft check: three processes, fresh data in ${directory}`);
  const check = new Check({ keys, cluster, joiner, client, terminal, signal, now: () => performance.now() });
  try {
    await check.run();
    await check.stopInOrder(STOP_TIMEOUT_MS);
    terminal.progress("");
    rmSync(directory, { recursive: true, force: true });
    terminal.line(`${terminal.style("good", "ok")} in ${((performance.now() - startedAt) / 1000).toFixed(1)} s`);
    return EXIT.ok;
  } catch (error) {
    terminal.progress("");
    if (interrupt.aborted) {
      terminal.line(`interrupted (${String(interrupt.reason)}); data and logs are in ${directory}`);
      return EXIT.interrupted;
    }
    const reason = deadline.aborted ? `not done within ${deadlineS} s (${messageOf(error)})` : messageOf(error);
    terminal.line(`${terminal.style("bad", "failed")}: ${reason}`);
    for (const { id, logFile } of [...members, joiner])
      terminal.line(`the end of ${id}'s log, ${logFile}:\n${tailOf(logFile, 5)}`);
    terminal.line(`data and logs are kept in ${directory}`);
    return EXIT.failed;
  } finally {
    check.close();
    client.close();
    await cluster.kill();
  }
}

process.exitCode = await runTool(parseFlags, USAGE, main);
