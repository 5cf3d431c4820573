import { mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { ClusterFlags, CommandContext } from "../cluster-command.js";
import { findFree, LocalCluster, makeFolder, planCluster, planJoiner, tailOf } from "../cluster.js";
import { HttpClient } from "../http-client.js";
import { EXIT, shortMessageOf } from "../terminal.js";
import { Check } from "./check.js";

const SOCKETS_PER_NODE = 64;
const REQUEST_TIMEOUT_MS = 15_000;
const EVENT_BUFFER = 262_144;
const STOP_TIMEOUT_MS = 15_000;

/**
 * `rxraft cluster --check`: resolves with the exit code. Leaves no process behind. Makes a directory of its own inside
 * `data`, and keeps it, with data and logs, if the check fails.
 */
export async function runCheck(
  { data, keys, deadlineS }: ClusterFlags,
  { script, terminal, interrupt }: CommandContext,
): Promise<number> {
  makeFolder(data);
  const directory = mkdtempSync(join(data, "check-"));
  const ports = await findFree(8);
  const extraArgs = [
    ["--event-buffer", EVENT_BUFFER],
    ["--snapshot-entries", Math.ceil(keys / 4)],
    ["--keep-entries", Math.ceil(keys / 20)],
    ["--quota-mib", 1_000_000], // --keys alone decides how large the store gets
  ].flatMap((option) => option.map(String));
  const plan = { dataDir: directory, clusterId: "rxraft-check", extraArgs };
  const members = planCluster({ ...plan, raftPorts: ports.slice(0, 3), httpPorts: ports.slice(3, 6) });
  const joiner = planJoiner(plan, "d", ports[6] ?? 0, ports[7] ?? 0);
  const cluster = new LocalCluster(members, script);
  const client = new HttpClient(SOCKETS_PER_NODE, REQUEST_TIMEOUT_MS);
  const deadline = AbortSignal.timeout(deadlineS * 1000);
  const ended = new AbortController();
  const signal = AbortSignal.any([interrupt, deadline, ended.signal]);
  const startedAt = performance.now();
  terminal.line(`rxraft check: three processes, fresh data in ${directory}`);
  const check = new Check({ keys, cluster, joiner, client, terminal, signal, now: () => performance.now() });
  try {
    await check.run();
    await check.stopInOrder(STOP_TIMEOUT_MS);
    terminal.progress("");
    rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
    terminal.line(`${terminal.style("good", "ok")} in ${((performance.now() - startedAt) / 1000).toFixed(1)} s`);
    return EXIT.ok;
  } catch (error) {
    terminal.progress("");
    if (interrupt.aborted) {
      terminal.line(`interrupted (${String(interrupt.reason)}); data and logs are in ${directory}`);
      return EXIT.interrupted;
    }
    const reason = deadline.aborted
      ? `not done within ${deadlineS} s (${shortMessageOf(error)})`
      : shortMessageOf(error);
    const logs = [...members, joiner].map(
      ({ id, logFile }) => `the end of ${id}'s log, ${logFile}:\n${tailOf(logFile, 5)}`,
    );
    const report = [`${terminal.style("bad", "failed")}: ${reason}`, ...logs].join("\n");
    for (const line of report.split("\n")) terminal.line(line);
    terminal.line(`data and logs are kept in ${directory}`);
    return EXIT.failed;
  } finally {
    ended.abort();
    client.close();
    await cluster.kill();
  }
}
