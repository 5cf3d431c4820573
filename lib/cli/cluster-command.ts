import { relative } from "node:path";
import { systemClock } from "../base/ports.js";
import { shellWord } from "../base/printable.js";
import type { Subscription } from "rxjs";
import { pause } from "../base/waits.js";
import { ESSENTIAL_EVENTS } from "../events/text.js";
import {
  leaderOf,
  LocalCluster,
  type NodePlan,
  planCluster,
  poll,
  requireFree,
  type Exit,
  exitText,
  type NodeProcess,
} from "./cluster.js";
import { EventPrinter, isEssential } from "./event-line.js";
import { tailEvents } from "./event-tail.js";
import { HttpClient } from "./http-client.js";
import { EXIT, type Terminal } from "./terminal.js";

/** The options of `rxraft cluster`. */
export interface ClusterFlags {
  readonly data: string;
  readonly clusterId: string;
  /** The first of three consecutive ports. */
  readonly raftPort: number;
  /** The first of three consecutive ports. */
  readonly httpPort: number;
  /** True to print every event, not only the essential events. */
  readonly all: boolean;
  readonly check: boolean;
  /** With `check`: the number of keys to write. */
  readonly keys: number;
  readonly deadlineS: number;
}

export interface CommandContext {
  /** The path of the `rxraft` script. Each node process runs this script. */
  readonly script: string;
  readonly terminal: Terminal;
  /** Aborted by the first Ctrl-C or SIGTERM. */
  readonly interrupt: AbortSignal;
}

const KILL_COMMAND = process.platform === "win32" ? "taskkill /f /pid" : "kill -9";
const LEADER_TIMEOUT_MS = 30_000;
/** How long a node gets to finish its requests and stop, before it is killed. */
const STOP_TIMEOUT_MS = 15_000;

/**
 * `rxraft cluster`: runs three nodes on loopback and prints their events until Ctrl-C. Resolves with exit code 0 after
 * Ctrl-C, or with 1 if all three processes exit first.
 */
export async function runCluster(flags: ClusterFlags, context: CommandContext): Promise<number> {
  const { terminal, interrupt } = context;
  const raftPorts = [0, 1, 2].map((i) => flags.raftPort + i);
  const httpPorts = [0, 1, 2].map((i) => flags.httpPort + i);
  await requireFree(raftPorts, "Raft", "--raft-port");
  await requireFree(httpPorts, "HTTP", "--http-port");
  const members = planCluster({ dataDir: flags.data, clusterId: flags.clusterId, raftPorts, httpPorts });

  const printer = new EventPrinter(
    terminal,
    members.map(({ id }) => id),
  );
  printer.hold();
  const allEnded = new AbortController();
  const cluster = new LocalCluster(members, context.script, (process, exit) => {
    if (!interrupt.aborted) noteExit(printer, process, exit);
    if (cluster.running.length === 0) allEnded.abort();
  });
  terminal.line(`Dashboard: ${terminal.style("bold", `${members[0]?.url ?? ""}/`)}`);
  terminal.line(`Starting three nodes with their data in ${flags.data} …`);
  await cluster.start();
  const tails = members.map((member) => printEvents(member, flags.all, printer, interrupt));
  try {
    await introduce(members, cluster, context);
    printer.release();
    await pause(Infinity, systemClock, AbortSignal.any([allEnded.signal, interrupt]));
    if (interrupt.aborted) return EXIT.ok;
    terminal.line(terminal.style("bad", "All three processes have ended."));
    return EXIT.failed;
  } finally {
    await stopAll(cluster, flags.data, terminal);
    for (const tail of tails) tail.unsubscribe();
  }
}

function printEvents(member: NodePlan, showsAll: boolean, printer: EventPrinter, interrupt: AbortSignal): Subscription {
  const types = showsAll ? "" : `&type=${ESSENTIAL_EVENTS.join(",")}`;
  return tailEvents(member.url, `since=start${types}`).subscribe((item) => {
    if (!showsAll && !isEssential(item)) return;
    if (!interrupt.aborted || item.type === "NodeStopped") printer.item(member.id, item);
  });
}

/** Waits for a leader, then prints the addresses of the nodes and some commands to try. */
async function introduce(
  members: readonly NodePlan[],
  cluster: LocalCluster,
  { terminal, interrupt, script }: CommandContext,
): Promise<void> {
  const { style } = terminal;
  const client = new HttpClient(1, 5000);
  const deadline = AbortSignal.any([interrupt, AbortSignal.timeout(LEADER_TIMEOUT_MS)]);
  const leader = await poll(() => leaderOf(client, members), deadline, "a leader").catch(() => null);
  client.close();
  if (interrupt.aborted) return;

  terminal.line();
  if (leader === null) {
    const logs = members.map(({ logFile }) => logFile).join(", ");
    terminal.line(style("bad", `No leader was elected within ${LEADER_TIMEOUT_MS / 1000} s; see the logs ${logs}`));
  }
  for (const { id, url, raftPort } of members) {
    const role = id === leader?.member.id ? style("good", `leader of term ${leader.term}`) : "";
    const pid = cluster.processOf(id).pid ?? "?";
    terminal.line(`  ${style("bold", id)}  ${url}   raft 127.0.0.1:${raftPort}   pid ${pid}   ${role}`.trimEnd());
  }
  terminal.line();
  terminal.line("Try, in another terminal:");
  const examples = examplesFor(members, script);
  const width = Math.max(...examples.map(([call]) => call.length));
  for (const [call, why] of examples) terminal.line(`  ${call.padEnd(width)}   ${style("dim", `# ${why}`)}`);
  terminal.line();
  terminal.line(
    `Kill a node with ${KILL_COMMAND} <pid>, and watch what the others do. ${style("dim", "Ctrl-C stops all three; the data stays.")}`,
  );
  terminal.line();
}

function examplesFor(members: readonly NodePlan[], script: string): (readonly [call: string, why: string])[] {
  const [a = "", b = "", c = ""] = members.map(({ url }) => url);
  const rxraft = `node ${shellWord(relative(process.cwd(), script))}`;
  const isDefault = members[0]?.httpPort === 8101;
  const endpoint = isDefault ? "" : ` --endpoint ${members.map(({ url }) => url.replace("http://", "")).join(",")}`;
  return [
    [`curl -i -X PUT --data 'hello' ${a}/kv/greeting`, "write a value through any node"],
    [`curl -i ${b}/kv/greeting`, "read the value from another node"],
    [`curl -N '${c}/events?type=NewLeader'`, "watch for new leaders"],
    [`${rxraft} status${endpoint}`, "show the state of all nodes"],
    [`${rxraft} --help`, "list all commands"],
  ];
}

function noteExit(printer: EventPrinter, { member, script }: NodeProcess, exit: Exit): void {
  const command = ["node", script, ...member.args].map(shellWord).join(" ");
  printer.notice(member.id, "bad", `the process ${exitText(exit)}; its log is ${member.logFile}`);
  printer.notice(member.id, "plain", `start it again from another terminal: ${command}`);
}

async function stopAll(cluster: LocalCluster, dataDir: string, { line, style }: Terminal): Promise<void> {
  if (cluster.running.length === 0) return;
  line();
  line("Stopping …");
  for (const { id, wasKilled, ...exit } of await cluster.stop(STOP_TIMEOUT_MS)) {
    const killed = `${id} did not stop within ${STOP_TIMEOUT_MS / 1000} s and was killed`;
    if (wasKilled) line(style("bad", `${killed}; acknowledged writes are safe on disk`));
    else if (exit.code !== 0) line(style("bad", `${id} ${exitText(exit)}`));
  }
  line(`Stopped. The data is kept in ${dataDir}; the next start continues with it.`);
}
