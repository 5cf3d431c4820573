import { printable } from "../base/printable.js";
import type { PipeStatus } from "../core/application-events.js";
import type { Configuration } from "../core/configuration.js";
import { ofNode } from "../core/entry.js";
import type { Comparison, UnfitReason } from "../core/events.js";
import { pipesAmong } from "../ops/dashboard/pipes.js";
import { verdictAmong, verdictLine } from "../ops/dashboard/verdict.js";
import type { RaftMetrics } from "../events/metrics.js";
import { describeUnfit, EXPOSURE_ADVICE } from "../events/text.js";
import { describeBytes } from "../events/words.js";
import { httpOf } from "../ops/http/member-report.js";
import { historyIn } from "../remote/watch/identity.js";
import {
  type Cell,
  type ClientCommand,
  type ClientContext,
  DEFAULT_INTERVAL_MS,
  print,
  table,
} from "./client-command.js";
import { AccessError, type ClusterClient, jsonOf, refusalError, setAddressCommand } from "./cluster-client.js";
import { pipeNote } from "./pipe-note.js";
import { type NodeAnswer, warnOfSplit } from "./split-brain.js";
import { CliError, EXIT, interruptedExit, messageOf, type Terminal, unlessInterrupted } from "./terminal.js";
import { adviceOnVersions } from "./upgrade-command.js";

/** A row of `rxraft status`. If the node is unreachable, the fields from `term` to `snapshot` are null. */
interface NodeStatus {
  readonly id: string;
  readonly role: string;
  readonly term: number | null;
  readonly leader: string | null;
  readonly commit: number | null;
  readonly applied: number | null;
  /** How many committed entries the node has not applied yet: the highest `commit` in its history, minus `applied`. */
  readonly lag: number | null;
  /** The index of the last entry in the node's snapshot; 0 without a snapshot. */
  readonly snapshot: number | null;
  readonly address: string | null;
  readonly http: string | null;
  readonly reachable: boolean;
  /** The reason why the node is not reachable; null if it is reachable. */
  readonly error: string | null;
  /** Why the node is unfit; null if it is fit, is not reachable, or is too old to say. */
  readonly unfitReason: UnfitReason | null;
  readonly hasLostFiles?: boolean;
  /** The address of the Raft port, if the node says that it is open without a secret or certificates. */
  readonly exposedAddress: string | null;
  /** Says why the cluster still follows the rules of `openSqlite`, if the node runs `openDatabase`. */
  readonly changeoverDelay: string | null;
  /** Only with SQLite: the size of the database, the free space of its disk, and whether that is full. */
  readonly disk?: { readonly databaseBytes: number; readonly freeBytes: number | null; readonly isFull: boolean };
  /** Only while the members' versions of SQLite differ. */
  readonly sqliteConflict?: string;
  /** Only if the node knows a pipe. */
  readonly pipes?: readonly PipeStatus[];
  /** What the node knows of the members' states; null if it compares nothing, is no member, or is not reachable. */
  readonly comparison: Comparison | null;
}

export const statusCommand: ClientCommand = {
  name: "status",
  arguments: "",
  summary: "Show role, term, leader and progress of every node. The exit code is 3 while there is no leader.",
  options: ["watch", "interval"],
  checksHistories: true,
  examples: [
    ["rxraft status", "the three nodes of `rxraft cluster`"],
    ["rxraft status --endpoint 10.0.0.1:8101", "asks one node and finds the others"],
    ["rxraft status --watch --interval 250", "refreshes four times a second, until Ctrl-C"],
    ["rxraft status --json", "for programs"],
  ],
  run: async (context) => {
    const { watch, interval } = context.flags;
    if (watch === true) return watchStatus(context, interval ?? DEFAULT_INTERVAL_MS);
    if (interval !== undefined) throw new CliError("--interval needs --watch", EXIT.usage);
    const found = await survey(context.cluster);
    const nodes = statusOf(found);
    const exitCode = show(context, nodes);
    warnOfSplit(found.allAnswers, context.notes);
    for (const advice of [adviceOn(nodes), adviceOnVersions([...found.answers.values()].map(({ metrics }) => metrics))])
      if (advice !== null && context.flags.json !== true) context.notes.line(advice);
    return exitCode;
  },
};

export const NO_ANSWER_ADVICE =
  "No node answered. Check that the nodes run, and that --endpoint has an HTTP port, not a Raft port. " +
  "If opsHandler is mounted under a path, include the path, as in http://host:3000/raft.";

/** Returns a hint for the user if no node answered, or if a member's HTTP address is unknown. */
function adviceOn(nodes: readonly NodeStatus[]): string | null {
  if (!nodes.some((node) => node.reachable)) return NO_ANSWER_ADVICE;
  const member = nodes.find(({ http }) => http === null);
  if (member === undefined) return null;
  const command = setAddressCommand(member.id, member.address);
  return (
    `The HTTP address of ${member.id} is unknown. List all HTTP addresses in --endpoint, ` +
    `or add each missing address to the configuration: ${command}`
  );
}

async function watchStatus(context: ClientContext, intervalMs: number): Promise<number> {
  const interrupt = context.interrupt();
  while (!interrupt.aborted) {
    const found = await unlessInterrupted(survey(context.cluster), interrupt, () => null);
    if (found === null) break;
    // The escape codes clear the screen.
    if (context.terminal.isInteractive && context.flags.json !== true) context.write("\u001b[H\u001b[2J");
    show(context, statusOf(found));
    warnOfSplit(found.allAnswers, context.notes);
    await context.pause(intervalMs, interrupt);
  }
  return interruptedExit(interrupt);
}

/**
 * Returns a row for each node that answered and for each member that did not, sorted by id. If no node answered,
 * returns a row for each endpoint.
 */
export function statusOf({ answers, errors, configuration }: Survey): readonly NodeStatus[] {
  if (configuration === null) return [...errors].map(([http, error]) => unreachable("?", "?", null, http, error));
  const term = Math.max(...[...answers.values()].map(({ metrics }) => metrics.term));
  const rows = [...answers].map(([id, { endpoint, metrics }]) =>
    reachable(id, endpoint, metrics, highestCommit(metrics, answers)),
  );
  for (const [id, info] of Object.entries(configuration.nodes)) {
    if (answers.has(id)) continue;
    const http = httpOf(info);
    // A member without an HTTP address can't be asked for its role, so check whether other nodes call it their leader.
    const isLeader = http === null && rows.some((row) => row.leader === id && row.term === term);
    const role = isLeader ? "leader" : configuration.learners.includes(id) ? "learner" : "voter";
    const error =
      http === null ? "its HTTP address is unknown" : (errors.get(http) ?? "another node answers at its HTTP address");
    rows.push(unreachable(id, role, info.address, http, error));
  }
  return rows.sort((a, b) => (a.id < b.id ? -1 : 1));
}

/** The indexes of two histories can't be compared. A node without data lags behind any of them. */
function highestCommit(own: RaftMetrics, answers: Survey["answers"]): number {
  const peers = [...answers.values()].filter(({ metrics }) => [0, historyIn(metrics)].includes(historyIn(own)));
  return Math.max(...peers.map(({ metrics }) => metrics.committed.index));
}

function reachable(id: string, endpoint: string, metrics: RaftMetrics, commit: number): NodeStatus {
  const { role, term, leaderId, committed, applied, snapshot, membership, runningState } = metrics;
  const member = ofNode(membership.effective.nodes, id);
  const { databaseBytes, freeBytes = null } = metrics.storage ?? {};
  const pipes = metrics.application?.pipes ?? [];
  const isRemoved = metrics.isRemoved === true;
  const standing = isRemoved ? "removed" : member === undefined ? `${role} (not a member)` : role;
  return {
    id,
    role: runningState !== "running" ? runningState : standing,
    term,
    leader: leaderId,
    commit: committed.index,
    applied: applied.index,
    lag: commit - applied.index,
    snapshot: snapshot.index,
    address: member?.address ?? null,
    http: endpoint,
    reachable: true,
    error: null,
    unfitReason: metrics.unfitReason ?? null,
    ...(metrics.hasLostFiles === true && { hasLostFiles: true }),
    exposedAddress: metrics.exposedAddress ?? null,
    changeoverDelay: metrics.changeoverDelay ?? null,
    ...(databaseBytes !== undefined && { disk: { databaseBytes, freeBytes, isFull: metrics.isStorageFull } }),
    ...(typeof metrics.sqliteConflict === "string" && { sqliteConflict: metrics.sqliteConflict }),
    ...(pipes.length > 0 && { pipes }),
    comparison: member === undefined || isRemoved ? null : (metrics.comparison ?? null),
  };
}

function unreachable(id: string, role: string, address: string | null, http: string | null, error: string): NodeStatus {
  const unknown = { term: null, leader: null, commit: null, applied: null, lag: null, snapshot: null };
  const findings = { unfitReason: null, exposedAddress: null, changeoverDelay: null, comparison: null };
  return { id, role, ...unknown, address, http, reachable: false, error, ...findings };
}

const COLUMNS = [
  "id",
  "role",
  "term",
  "leader",
  "commit",
  "applied",
  "lag",
  "snapshot",
  "address",
  "http",
  "reachable",
] as const;

/** Prints the rows. Returns the exit code. */
function show(context: ClientContext, nodes: readonly NodeStatus[]): number {
  print(context, nodes, () => table(COLUMNS, nodes.map(cellsOf), context.terminal.style));
  const comparison = verdictAmong(nodes.map((node) => node.comparison));
  if (comparison !== null && context.flags.json !== true) context.notes.line(comparisonNote(comparison, context.notes));
  const exposed = nodes.filter(({ exposedAddress }) => exposedAddress !== null).map(({ id }) => id);
  if (exposed.length > 0 && context.flags.json !== true)
    context.notes.line(`Warning: the Raft port is open on ${exposed.join(", ")}: ${EXPOSURE_ADVICE}.`);
  for (const warning of new Set(nodes.flatMap((node) => [node.changeoverDelay, node.sqliteConflict ?? null])))
    if (warning !== null && context.flags.json !== true) context.notes.line(`Warning: ${printable(warning)}.`);
  if (context.flags.json !== true) for (const line of nodes.flatMap(diskNotes)) context.notes.line(line);
  if (context.flags.json !== true)
    for (const pipe of pipesAmong(nodes)) context.notes.line(pipeNote(pipe, context.notes.style));
  return nodes.some(({ id, role }) => role === "leader" && nodes.some(({ leader }) => leader === id))
    ? EXIT.ok
    : EXIT.unavailable;
}

function diskNotes({ id, disk }: NodeStatus): string[] {
  if (disk === undefined) return [];
  const free = disk.freeBytes === null ? "" : `, ${describeBytes(disk.freeBytes)} free`;
  const advice = disk.isFull ? " It lacks room; its event StorageFull says for what." : "";
  return [`Disk of ${printable(id)}: database ${describeBytes(disk.databaseBytes)}${free}.${advice}`];
}

function comparisonNote(comparison: Comparison, { style }: Terminal): string {
  const line = verdictLine(comparison, Date.now());
  if (comparison.verdict !== "differ") return line;
  return style("bad", line) + (comparison.difference === null ? "" : " `rxraft compare` shows the values.");
}

function cellsOf(node: NodeStatus): Cell[] {
  return COLUMNS.map((column): Cell => {
    if (column === "id") return ["bold", node.id];
    if (column === "role")
      return [node.role === "leader" ? "good" : node.reachable || node.http === null ? "plain" : "bad", node.role];
    if (column === "reachable" && node.http === null) return ["dim", `not asked: ${node.error ?? ""}`];
    if (column === "reachable" && node.unfitReason !== null)
      return ["bad", `yes, but ${describeUnfit(node.unfitReason, node)}`];
    if (column === "reachable") return node.reachable ? "yes" : ["bad", `no: ${node.error ?? ""}`];
    return String(node[column] ?? "-");
  });
}

/** How long `survey` waits for each node. */
export const PROBE_TIMEOUT_MS = 5000;

/** The state of a cluster, according to the nodes that answered. */
export interface Survey {
  /** The nodes that answered, by node id. `endpoint` is the HTTP address at which the node answered. */
  readonly answers: ReadonlyMap<string, NodeAnswer>;
  /** Also has the nodes that share their id with a node of another history. */
  readonly allAnswers: readonly NodeAnswer[];
  /** The endpoints that did not answer, each with the reason. */
  readonly errors: ReadonlyMap<string, string>;
  /** The latest configuration among the answers; null when no node answered. */
  readonly configuration: Configuration | null;
}

/**
 * Fetches the metrics from every known endpoint. The metrics list the cluster's members; if they reveal new HTTP
 * addresses, fetches the metrics from those addresses, too.
 * @throws {AccessError} when a node denies access, and no other node answers.
 */
export async function survey(cluster: ClusterClient): Promise<Survey> {
  const answers = new Map<string, NodeAnswer>();
  const byHistoryAndId = new Map<string, NodeAnswer>();
  const errors = new Map<string, string>();
  const denials: AccessError[] = [];
  const ask = async (endpoint: string): Promise<void> => {
    try {
      await cluster.learned.check(endpoint, PROBE_TIMEOUT_MS);
      const metrics = await metricsAt(endpoint, cluster);
      byHistoryAndId.set(`${historyIn(metrics)} ${metrics.nodeId}`, { endpoint, metrics });
      // Prefer the node's own address. Another endpoint may be a load balancer, which picks a node for each connection.
      const isOwn = endpoint === httpOf(ofNode(metrics.membership.effective.nodes, metrics.nodeId));
      if (isOwn || !answers.has(metrics.nodeId)) answers.set(metrics.nodeId, { endpoint, metrics });
      const members = Object.values(metrics.membership.effective.nodes).flatMap((info) => httpOf(info) ?? []);
      await Promise.all(cluster.learn(members).map(ask));
    } catch (error) {
      if (error instanceof AccessError) denials.push(error);
      errors.set(endpoint, (error as { code?: string }).code ?? messageOf(error).replace(/\n.*/s, ""));
    }
  };
  await Promise.all(cluster.endpoints.map(ask));
  if (answers.size === 0 && denials[0] !== undefined) throw denials[0];
  let latest: RaftMetrics["membership"] | null = null;
  for (const { membership } of [...answers.values()].map(({ metrics }) => metrics))
    if (membership.effectiveIndex >= (latest?.effectiveIndex ?? 0)) latest = membership;
  const found = { answers, errors, configuration: latest?.effective ?? null };
  const hidden = await behindBalancers(found, cluster);
  const allAnswers = [...byHistoryAndId.values(), ...hidden.values()];
  return { ...found, allAnswers, answers: new Map([...answers, ...hidden]) };
}

/** Seeks the members that have not answered behind the given endpoints, because each may be a load balancer. */
async function behindBalancers(
  { answers, errors, configuration }: Omit<Survey, "allAnswers">,
  cluster: ClusterClient,
): Promise<Survey["answers"]> {
  const members = Object.entries(configuration?.nodes ?? {});
  const isOfOneMember = (endpoint: string): boolean =>
    members.filter(([, info]) => httpOf(info) === endpoint).length === 1;
  const endpoints = cluster.options.endpoints.filter((endpoint) => !errors.has(endpoint) && !isOfOneMember(endpoint));
  const missing = members.filter(([id]) => !answers.has(id));
  const searches = missing.flatMap(([id]) =>
    endpoints.map(async (endpoint) => ({ endpoint, metrics: await metricsAt(endpoint, cluster, id) })),
  );
  // A member that is not found keeps the error of its own address.
  const found = (await Promise.allSettled(searches)).flatMap((each) => (each.status === "fulfilled" ? each.value : []));
  return new Map(
    found.filter(({ metrics }) => !answers.has(metrics.nodeId)).map((each) => [each.metrics.nodeId, each]),
  );
}

export async function metricsAt(endpoint: string, { named }: ClusterClient, node?: string): Promise<RaftMetrics> {
  const reply = await named.send(endpoint, "GET", "/metrics.json", { node, timeoutMs: PROBE_TIMEOUT_MS });
  const metrics = jsonOf(reply) as Partial<RaftMetrics> | null;
  if (metrics?.membership === undefined || metrics.nodeId === undefined) throw refusalError(reply);
  named.balancers.note(endpoint, metrics.nodeId);
  return metrics as RaftMetrics;
}
