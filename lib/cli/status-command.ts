import { printable } from "../base/printable.js";
import type { PipeStatus } from "../core/application-events.js";
import type { Problem } from "../core/problem.js";
import { ofNode } from "../core/entry.js";
import type { Comparison, UnfitReason } from "../core/events.js";
import { capitalized, describeBytes, timeText } from "../events/words.js";
import { pipesAmong } from "../ops/status/pipes.js";
import { verdictAmong, verdictLine } from "../ops/status/verdict.js";
import type { RaftMetrics } from "../events/metrics.js";
import { describeUnfit } from "../events/text.js";
import { httpOf } from "../ops/http/member-report.js";
import { historyIn } from "../remote/watch/trusted-addresses.js";
import {
  type Cell,
  type ClientCommand,
  type ClientContext,
  DEFAULT_INTERVAL_MS,
  print,
  table,
} from "./client-command.js";
import { setAddressCommand } from "./cluster-client.js";
import { pipeNote } from "./pipe-note.js";
import { byHistory, warnOfSplit } from "./split-brain.js";
import { CliError, EXIT, interruptedExit, type Terminal, unlessInterrupted } from "./terminal.js";
import { adviceOnVersions } from "./upgrade-command.js";
import { type Survey, survey } from "./survey.js";
import { joinProblems } from "../events/problems/join.js";
import { type Silence, unanswered } from "../events/problems/unreachable.js";
import { problemOf } from "../events/problems/rules.js";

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
  /** Why the node is unfit; null if it is fit, or is not reachable. */
  readonly unfitReason: UnfitReason | null;
  readonly hasLostFiles?: boolean;
  /** What the node lists. For a member that was asked in vain, `memberUnreachable`. */
  readonly problems: readonly Problem[];
  /** The address of the Raft port, if the node says that it is open without a secret or certificates. */
  readonly exposedAddress: string | null;
  /** Only with SQLite: the size of the database, the free space of its disk, and whether that is full. */
  readonly disk?: {
    readonly databaseBytes: number;
    readonly freeBytes: number | null;
    readonly isFull: boolean;
    readonly marginBytes?: number;
  };
  /** Only while the members' versions of SQLite differ. */
  readonly sqliteConflict?: string;
  /** Only if the node knows a pipe. */
  readonly pipes?: readonly PipeStatus[];
  /** What the node knows of the members' states; null if it compares nothing, is no member, or is not reachable. */
  readonly comparison: Comparison | null;
}

export const statusCommand: ClientCommand = {
  name: "status",
  summary:
    "Show role, term, leader and progress of every node, and the problems. The exit code is 3 while there is no leader.",
  options: ["check", "watch", "interval"],
  checksHistories: true,
  examples: [
    ["rxraft status", "the three nodes of `rxraft cluster`"],
    ["rxraft status --endpoint 10.0.0.1:8101", "asks one node and finds the others"],
    ["rxraft status --watch --interval 250", "refreshes four times a second, until Ctrl-C"],
    ["rxraft status --check", "for a script or a monitor: exits with 1 on any problem"],
    ["rxraft status --json", "for programs"],
  ],
  run: async (context) => {
    const { check, watch, interval } = context.flags;
    if (check === true && watch === true) throw new CliError("--check can't be used with --watch", EXIT.usage);
    if (watch === true) return watchStatus(context, interval ?? DEFAULT_INTERVAL_MS);
    if (interval !== undefined) throw new CliError("--interval needs --watch", EXIT.usage);
    const found = await survey(context.cluster);
    const nodes = statusOf(found);
    const exitCode = show(context, found);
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
    show(context, found);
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
    const silence = errors.get(http ?? "");
    // Such a member may run, but can't be asked for its role. So check whether other nodes call it their leader.
    const mayLead = http === null || silence?.isEarlierRelease === true;
    const isLeader = mayLead && rows.some((row) => row.leader === id && row.term === term);
    const role = isLeader ? "leader" : configuration.learners.includes(id) ? "learner" : "voter";
    const reason = http === null ? "its HTTP address is unknown" : "another node answers at its HTTP address";
    rows.push(unreachable(id, role, info.address, http, silence ?? { reason }));
  }
  return rows.sort((a, b) => (a.id < b.id ? -1 : 1));
}

/** The indexes of two histories can't be compared. A node without data lags behind any of them. */
function highestCommit(own: RaftMetrics, answers: Survey["answers"]): number {
  const peers = [...answers.values()].filter(({ metrics }) => [0, historyIn(metrics)].includes(historyIn(own)));
  return Math.max(...peers.map(({ metrics }) => metrics.committed.index));
}

function reachable(id: string, endpoint: string, metrics: RaftMetrics, commit: number): NodeStatus {
  const { role, term, leaderId, committed, applied, snapshot, membership, runningState, isRemoved } = metrics;
  const member = ofNode(membership.effective.nodes, id);
  const { databaseBytes, freeBytes = null, marginBytes } = metrics.storage ?? {};
  const pipes = metrics.application.pipes ?? [];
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
    problems: metrics.problems,
    unfitReason: metrics.unfitReason,
    ...(metrics.hasLostFiles && { hasLostFiles: true }),
    exposedAddress: metrics.exposedAddress,
    ...(databaseBytes !== undefined && {
      disk: {
        databaseBytes,
        freeBytes,
        isFull: metrics.isStorageFull,
        ...(marginBytes !== undefined && { marginBytes }),
      },
    }),
    ...(metrics.sqliteConflict !== null && { sqliteConflict: metrics.sqliteConflict }),
    ...(pipes.length > 0 && { pipes }),
    comparison: member === undefined || isRemoved ? null : metrics.comparison,
  };
}

function unreachable(id: string, role: string, address: string | null, http: string | null, why: Silence): NodeStatus {
  const unknown = { term: null, leader: null, commit: null, applied: null, lag: null, snapshot: null };
  const findings = { unfitReason: null, exposedAddress: null, comparison: null };
  const problems = http === null ? [] : [unanswered(address === null ? http : id, why)];
  return { id, role, ...unknown, address, http, reachable: false, error: why.reason, problems, ...findings };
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

/** Prints the rows and the problems. Returns the exit code. */
function show(context: ClientContext, found: Survey): number {
  const { flags, notes } = context;
  const nodes = statusOf(found);
  const silent = nodes.filter(({ reachable, address, http }) => !reachable && address !== null && http !== null);
  const answers = found.allAnswers.map(({ metrics }) => metrics);
  const silences = new Map(
    silent.map(({ id, http, error }) => [id, found.errors.get(http ?? "") ?? { reason: error ?? "" }]),
  );
  const problems = answers.length === 0 ? [noAnswer()] : joinProblems(answers, [...silences.keys()], { silences });
  const rows = nodes.map((node) => ({ ...node, clusterProblems: problems }));
  print(context, rows, () => table(COLUMNS, nodes.map(cellsOf), context.terminal.style));
  if (flags.json !== true)
    for (const line of [
      ...transferNotes(found),
      ...factsOf(nodes, notes),
      ...problems.flatMap((each) => linesOf(each, notes)),
    ])
      notes.line(line);
  // The problem doesn't say which endpoint leads to which cluster, and JSON on its own would hide the split.
  if (flags.json === true || byHistory(found.allAnswers).length > 1) warnOfSplit(found.allAnswers, notes);
  const hasLeader = nodes.some(({ id, role }) => role === "leader" && nodes.some(({ leader }) => leader === id));
  if (flags.check === true && (problems.length > 0 || !hasLeader)) return EXIT.failed;
  return hasLeader ? EXIT.ok : EXIT.unavailable;
}

function noAnswer(): Problem {
  return { ...problemOf("clusterUnavailable", "cluster"), message: "No member answers at the given endpoints." };
}

/** The details that a problem may not hold. */
function factsOf(nodes: readonly NodeStatus[], notes: Terminal): string[] {
  const comparison = verdictAmong(nodes.map((node) => node.comparison));
  const ofSqlite = new Set(nodes.flatMap((node) => node.sqliteConflict ?? []));
  return [
    ...(comparison === null ? [] : [verdictLine(comparison, Date.now())]),
    ...[...ofSqlite].map((text) => `${capitalized(printable(text))}.`),
    ...nodes.flatMap(diskNotes),
    ...pipesAmong(nodes).map((pipe) => pipeNote(pipe, notes.style)),
  ];
}

function linesOf({ code, severity, sinceTime, message, nextStep }: Problem, { style }: Terminal): string[] {
  const since = sinceTime > 0 ? `, since ${timeText(sinceTime).replace(/\.\d+Z$/, "Z")}` : "";
  const text = printable(`${message} (${code}${since})`);
  const headline = severity === "critical" ? style("bad", `Critical: ${text}`) : style("notice", `Warning: ${text}`);
  return [headline, `  ${printable(nextStep)}`];
}

function diskNotes({ id, disk }: NodeStatus): string[] {
  if (disk === undefined) return [];
  const free = disk.freeBytes === null ? "" : `, ${describeBytes(disk.freeBytes)} free`;
  const { marginBytes = 0 } = disk;
  const lack = marginBytes < 0 ? `; with its reserves, it needs ${describeBytes(-marginBytes)} more` : "";
  return [`Disk of ${printable(id)}: database ${describeBytes(disk.databaseBytes)}${free}${lack}.`];
}

/** Only the leader knows of a transfer. It keeps a member that has gone down in that state for a while. */
function transferNotes({ answers }: Survey): string[] {
  return [...answers].flatMap(([id, { metrics }]) =>
    Object.entries(metrics.replication)
      .filter(([peer, { state }]) => state === "snapshot" && ofNode(metrics.unreachable, peer) === undefined)
      .map(([peer]) => {
        const what = metrics.storage?.databaseBytes === undefined ? "a snapshot" : "its database";
        return printable(`Transfer: ${id} is sending ${what} to ${peer}.`);
      }),
  );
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
