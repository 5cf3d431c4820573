import type { Subscription } from "rxjs";
import { printable } from "../base/printable.js";
import { unlessAborted } from "../base/waits.js";
import type { NodeInfo } from "../core/configuration.js";
import type { EventOf } from "../core/events.js";
import { type ConfigurationReport, httpOf, type MembersReport } from "../ops/http/member-report.js";
import { newcomers, type Nodes, peerOf, readdressed, withHttp } from "./add-peers.js";
import { checkedHost, parseId, parseKnownAddress, parsePeerEndpoint } from "./addresses.js";
import { type Cell, type ClientCommand, type ClientContext, print, table } from "./client-command.js";
import { unknownAddress } from "./cluster-client.js";
import { tailEvents } from "./event-tail.js";
import { joinObstacle } from "./join-obstacle.js";
import { PROBE_TIMEOUT_MS } from "./survey.js";
import { CliError, EXIT, orUsageError, shortMessageOf, unlessInterrupted } from "./terminal.js";

export const initCommand: ClientCommand = {
  name: "init",
  summary:
    "Bootstrap a new cluster; peers beyond loopback wait for this. Ask the node whose id sorts first. Run it once, by hand: it fails if the cluster exists, and after a loss of data it bootstraps a second one.",
  examples: [["rxraft init --endpoint 10.0.0.1:8101", ""]],
  run: async (context) => {
    const { cluster } = context;
    const look = (): Promise<MembersReport> => cluster.json(cluster.anyNode("GET", "/members"));
    const wasEmpty = (await look()).lastLog.index === 0;
    const done = await cluster.json<{ node: string; founded: boolean }>(cluster.anyNode("POST", "/init"));
    // An earlier attempt, or somebody else, may have founded it meanwhile. A node that rejoins begins as a learner.
    const isFounder = ({ role, effective }: MembersReport): boolean => role !== "learner" && effective.index === 1;
    const isNew = done.founded || (wasEmpty && isFounder(await look()));
    const result = done.founded ? "has founded the cluster" : "belongs to a cluster already; nothing has changed";
    print(context, done, () => `${done.node} ${result}`);
    return isNew ? EXIT.ok : EXIT.failed;
  },
};

export const memberListCommand: ClientCommand = {
  name: "member list",
  summary: "Show the members of the cluster, as the leader sees them.",
  examples: [["rxraft member list", ""]],
  run: async (context) => {
    const report = await context.cluster.members();
    print(context, report, () => reportText(report, context));
    return EXIT.ok;
  },
};

export const memberAddCommand: ClientCommand = {
  name: "member add",
  arguments: "<id...>",
  summary:
    "Add nodes that are in the `peers` of the member at --endpoint, or one node as <id> <host:port>. Without --learner, a node becomes a voter when it has caught up.",
  options: ["http", "learner", "priority", "expected", "wait"],
  examples: [
    [
      "rxraft serve --join --id d --cluster-id rxraft-local --listen 127.0.0.1:7104 --http 127.0.0.1:8104 --trust-loopback --data ./d",
      "first, start the new node",
    ],
    [
      "rxraft member add d 127.0.0.1:7104 --http 127.0.0.1:8104 --wait",
      "then add the node, and wait until it has caught up",
    ],
    ["rxraft member add b c --wait", "takes both addresses of each from the member's peers"],
    ["rxraft member add e 127.0.0.1:7105 --learner", "a learner, which receives the log but does not vote"],
  ],
  run: async (context) => {
    const { learner = false, wait } = context.flags;
    const hasAddress = context.args.some((word) => word.includes(":"));
    const { nodes, added, configuration } = await (hasAddress ? addAtAddress(context) : addPeers(context));
    const ids = Object.keys(nodes);
    if (wait !== true)
      return finish(
        context,
        configuration,
        added.length > 0 ? addedText(added, learner) : `the cluster has ${ids.join(", ")} already`,
      );
    const { now, timeoutMs } = context.cluster.options;
    const limit = { giveUpAt: now() + timeoutMs, interrupt: context.interrupt() };
    let effective = configuration;
    for (const [id, node] of Object.entries(nodes)) ({ effective } = await untilCaughtUp(context, id, node, limit));
    const role = learner ? "learner" : "voter";
    const result = ids.length === 1 ? `has caught up and is a ${role}` : `have caught up and are ${role}s`;
    return finish(context, effective, `${ids.join(", ")} ${result}`);
  },
};

interface Addition {
  /** All nodes that the command names. */
  readonly nodes: Nodes;
  /** Those that were no members before. */
  readonly added: readonly string[];
  readonly configuration: ConfigurationReport;
}

async function addAtAddress(context: ClientContext): Promise<Addition> {
  if (context.args.length !== 2)
    throw new CliError("give one id and its address, or only ids that are in the member's `peers`", EXIT.usage);
  const [id, address] = idAndAddress(context);
  const nodes = { [id]: withFlags({ address }, context) };
  return { nodes, added: [id], configuration: await change(context, { add: nodes }) };
}

async function addPeers(context: ClientContext): Promise<Addition> {
  const { args, cluster, flags, notes } = context;
  const ids = args.map((id) => orUsageError(() => parseId(id)));
  if (ids.length > 1 && flags.http !== undefined)
    throw new CliError("--http is the address of one node; give one id, or one id and its host:port", EXIT.usage);
  // The member at --endpoint may be the only one that was restarted with the longer list.
  const asked = await cluster.json<MembersReport>(cluster.anyNode("GET", "/members"));
  if (asked.effective.members.length === 0)
    throw new CliError(`${asked.node} is in no cluster yet; give the HTTP address of a member in --endpoint`);
  const nodes = Object.fromEntries(ids.map((id) => [id, withFlags(peerOf(asked, id), context)]));
  const { effective } = await cluster.members();
  const [add, moved] = [newcomers(nodes, effective), readdressed(asked, effective)];
  const added = Object.keys(add);
  if (Object.keys(moved).length === 0)
    return { nodes, added, configuration: added.length === 0 ? effective : await change(context, { add }) };
  const configuration = await change(context, wholeChange(effective, { ...moved, ...add }, added));
  for (const [id, node] of Object.entries(moved))
    notes.line(
      printable(`took the addresses of ${id} from \`peers\`: ${node.address}, HTTP ${httpOf(node) ?? "none"}`),
    );
  return { nodes, added, configuration };
}

function withFlags(node: NodeInfo, { flags }: ClientContext): NodeInfo {
  const { learner = false, priority } = flags;
  const http = httpFlagOf(flags, node.address) ?? null;
  return withHttp({ ...node, autoPromote: !learner, ...(priority === undefined ? {} : { priority }) }, http);
}

/** `--http` takes what `peers` takes after a node's Raft address, whose host is the default. */
function httpFlagOf({ http }: ClientContext["flags"], raftAddress: string): string | undefined {
  return http === undefined ? undefined : orUsageError(() => checkedHost(parsePeerEndpoint(http, raftAddress)));
}

function addedText(ids: readonly string[], staysLearner: boolean): string {
  const [role, they, their] = ids.length === 1 ? ["a learner", "it has", "its"] : ["learners", "they have", "their"];
  const next = staysLearner ? "" : ` until ${they} caught up; \`rxraft member list\` shows ${their} progress`;
  return `added ${ids.join(", ")} as ${role}${next}`;
}

export const memberRemoveCommand = changeCommand(
  "remove",
  "Remove nodes, even the leader. Stop their processes afterwards.",
  (ids) => `removed ${ids}; stop each removed node now`,
);
export const memberPromoteCommand = changeCommand("promote", "Turn learners into voters.", (ids) => `promoted ${ids}`);
export const memberDemoteCommand = changeCommand(
  "demote",
  "Turn voters into learners, which receive the log but do not vote.",
  (ids) => `demoted ${ids}`,
);

/** Builds `member remove`, `member promote` or `member demote`. Each takes a list of node ids. */
function changeCommand(name: string, summary: string, result: (ids: string) => string): ClientCommand {
  return {
    name: `member ${name}`,
    arguments: "<id...>",
    summary,
    options: ["expected", "force"],
    examples: [[`rxraft member ${name} d`, ""]],
    run: async (context) => {
      const ids = context.args.map((id) => orUsageError(() => parseId(id)));
      return finish(context, await change(context, { [name]: ids }), result(ids.join(", ")));
    },
  };
}

export const memberSetAddressCommand: ClientCommand = {
  name: "member set-address",
  arguments: "<id> <host:port>",
  summary: "Change the Raft address of a node. Then restart the node with the new address in --listen.",
  options: ["http", "expected", "force"],
  examples: [["rxraft member set-address b 10.0.0.9:7101 --http 10.0.0.9:8101", ""]],
  run: async (context) => {
    const [id, address] = idAndAddress(context);
    const http = httpFlagOf(context.flags, address);
    const body = http === undefined ? { setAddress: { [id]: address } } : await moveNode(context, id, address, http);
    const isMoved = ({ members }: ConfigurationReport): boolean =>
      members.some((member) => member.id === id && member.address === address && member.http === (http ?? member.http));
    // The new address may close the very connection on which the leader answers a follower.
    const changed = await change(context, body).catch((error: unknown) => committedDespite(error, context, isMoved));
    return finish(context, changed, `${id} is at ${address}`);
  },
};

/** How long a change with an unknown outcome is looked for, and how often. */
const LOOK_MS = { all: 3_000, pause: 100 };

/** @throws `error`, unless it leaves the outcome open, and the wanted configuration turns out to be committed. */
async function committedDespite(
  error: unknown,
  context: ClientContext,
  isWanted: (committed: ConfigurationReport) => boolean,
): Promise<ConfigurationReport> {
  if (!(error instanceof CliError) || error.exitCode !== EXIT.indeterminate) throw error;
  const { cluster } = context;
  for (const deadline = context.now() + LOOK_MS.all; context.now() < deadline;) {
    const report = await cluster.json<MembersReport>(cluster.anyNode("GET", "/members")).catch(() => null); // still unknown
    if (report !== null && isWanted(report.committed)) return report.committed;
    await context.pause(LOOK_MS.pause, new AbortController().signal);
  }
  throw error;
}

/** Builds a membership change that sets both the Raft address and the HTTP address of a node. */
async function moveNode(
  { cluster }: ClientContext,
  id: string,
  address: string,
  http: string,
): Promise<Record<string, unknown>> {
  const { effective } = await cluster.members();
  const member = effective.members.find((each) => each.id === id);
  if (member === undefined) throw new CliError(`${id} is not a member; \`rxraft member list\` shows the members`);
  const { metadata = {}, autoPromote = false, priority = 0 } = member;
  return wholeChange(effective, { [id]: withHttp({ address, metadata, autoPromote, priority }, http) });
}

/**
 * An HTTP address is stored in a node's metadata, and `setAddress` can't change metadata. So this change lists all voters
 * and learners instead. If somebody else changes the members meanwhile, these lists would undo that change. To prevent
 * this, it sets `expected`: the leader then refuses the request if the configuration has changed.
 */
function wholeChange(
  effective: ConfigurationReport,
  nodes: Nodes,
  newLearners: readonly string[] = [],
): Record<string, unknown> {
  return {
    voters: idsOf(effective, "voter"),
    learners: [...idsOf(effective, "learner"), ...newLearners],
    nodes,
    expected: effective.index,
  };
}

function idAndAddress({ args: [id = "", address = ""] }: ClientContext): [id: string, address: string] {
  return [orUsageError(() => parseId(id)), orUsageError(() => checkedHost(parseKnownAddress(address)))];
}

function change({ cluster, flags }: ClientContext, body: Record<string, unknown>): Promise<ConfigurationReport> {
  const expected = flags.expected === undefined ? {} : { expected: flags.expected };
  const force = flags.force === true ? { force: true } : {};
  return cluster.json<ConfigurationReport>(cluster.leader("POST", "/members", { ...body, ...expected, ...force }));
}

function finish(context: ClientContext, configuration: ConfigurationReport, result: string): number {
  const names = (role: string): string => idsOf(configuration, role).join(" ") || "none";
  const members = `voters ${names("voter")}, learners ${names("learner")} (configuration ${configuration.index})`;
  print(context, configuration, () => [result, members]);
  return EXIT.ok;
}

function idsOf({ members }: ConfigurationReport, role: string): string[] {
  return members.filter((member) => member.role === role).map(({ id }) => id);
}

function reportText({ effective, committed, leader, lastLog }: MembersReport, { terminal }: ClientContext): string[] {
  const { style } = terminal;
  const rows = effective.members.map(({ id, role, address, http, priority = 0, progress }): Cell[] => {
    const state = id === leader?.id ? "leads" : (progress?.state ?? "-");
    const behind = progress === null ? "-" : String(lastLog.index - progress.matched);
    return [["bold", id], role, address, http ?? "-", String(priority), state, behind];
  });
  const uncommitted = effective.isJoint ? "joint: a change is in progress" : "not committed yet";
  const standing = effective.index === committed.index ? "committed" : uncommitted;
  const members = table(["id", "role", "address", "http", "priority", "replication", "behind"], rows, style);
  return [...members, style("dim", `configuration ${effective.index}, ${standing}`)];
}

const POLL_MS = 100;
/** After this time, `--wait` says what holds the node up. It goes on waiting, because the operator may mend that. */
const PATIENCE_MS = 5000;

/**
 * Shows the progress of a new node until the node is a voter. Without `autoPromote`, waits only until the node has all
 * committed entries.
 * @throws {CliError} with exit code 3 after the timeout of the command, or 130 after Ctrl-C.
 */
async function untilCaughtUp(
  context: ClientContext,
  id: string,
  node: NodeInfo,
  { giveUpAt, interrupt }: { readonly giveUpAt: number; readonly interrupt: AbortSignal },
): Promise<MembersReport> {
  const { cluster, notes } = context;
  const { now, timeoutMs } = cluster.options;
  const asLearner = node.autoPromote !== true;
  let explainAt = now() + PATIENCE_MS;
  let snapshot: JoinProgress["snapshot"] = null;
  const tail = followSnapshot(context, httpOf(node), (received) => (snapshot = received));
  try {
    for (;;) {
      const report = await unlessInterrupted(cluster.members(), interrupt, () => interrupted(id));
      const member = report.effective.members.find((each) => each.id === id);
      if (member === undefined) throw new CliError(`${id} was removed from the cluster before it had caught up`);
      const matched = member.progress?.matched ?? 0;
      const hasCaughtUp = asLearner
        ? member.progress !== null && matched >= report.commitIndex
        : member.role === "voter" && report.committed.index >= report.effective.index;
      if (hasCaughtUp) return report;
      if (asLearner && report.role !== "leader" && report.leader?.http === null)
        throw new CliError(
          `${id} was added, but only the leader knows its progress, and ${unknownAddress(report.leader.id)}`,
        );
      const { index: last } = report.lastLog;
      notes.progress(progressLine(id, { snapshot: matched === 0 ? snapshot : null, matched, last }));
      if (interrupt.aborted) interrupted(id);
      if (now() >= giveUpAt) {
        const obstacle = await obstacleOf(context, report, id, interrupt);
        const outlook =
          obstacle === null
            ? "it continues to catch up, see `rxraft member list`"
            : `${obstacle}. It stays a learner until this is mended, or until \`rxraft member remove ${id}\``;
        throw new CliError(
          `${id} has ${matched} of ${last} log entries after ${timeoutMs / 1000} s; ${outlook}`,
          EXIT.unavailable,
        );
      }
      if (now() >= explainAt) {
        explainAt = Infinity;
        const obstacle = await obstacleOf(context, report, id, interrupt);
        if (obstacle !== null) notes.line(`still waiting for ${id}; ${obstacle}`);
      }
      await context.pause(POLL_MS, interrupt);
    }
  } finally {
    notes.progress("");
    tail?.unsubscribe();
  }
}

/** Returns null if the leader knows no obstacle, or can't be asked. A failure to ask is printed as a note. */
async function obstacleOf(
  { cluster, notes }: ClientContext,
  { role, node }: MembersReport,
  id: string,
  interrupt: AbortSignal,
): Promise<string | null> {
  if (role !== "leader") return null;
  const limit = AbortSignal.any([interrupt, AbortSignal.timeout(PROBE_TIMEOUT_MS)]);
  try {
    const obstacle = await unlessAborted(joinObstacle(cluster, node, id), limit);
    return obstacle === null ? null : printable(obstacle);
  } catch (error) {
    if (interrupt.aborted) interrupted(id);
    notes.line(`can't ask ${node} what holds ${id} up: ${shortMessageOf(error)}`);
    return null;
  }
}

function interrupted(id: string): never {
  throw new CliError(`interrupted; ${id} continues to catch up, see \`rxraft member list\``, EXIT.interrupted);
}

/**
 * Reads the new node's event stream, and calls `onReceived` as parts of a snapshot arrive at that node. Returns null
 * if its HTTP address is unknown.
 */
function followSnapshot(
  { cluster }: ClientContext,
  http: string | null,
  onReceived: (event: EventOf<"SnapshotReceived">) => void,
): Subscription | null {
  if (http === null) return null;
  const items = tailEvents(cluster.urlOf(http, ""), "type=SnapshotReceived", cluster.options.http.credentials);
  return items.subscribe((item) => {
    if (item.type === "SnapshotReceived") onReceived(item);
  });
}

/** The progress of a new node in catching up with the leader. */
interface JoinProgress {
  /** The snapshot that the node is receiving; null when there is none. */
  readonly snapshot: { readonly receivedBytes: number; readonly bytes: number } | null;
  /** The index of the last log entry that the node has in common with the leader. */
  readonly matched: number;
  /** The index of the leader's last log entry. */
  readonly last: number;
}

const BAR_WIDTH = 24;

/** Formats the progress as `d  [████····]  33 %  snapshot, 1.0 of 3.0 MiB`. */
export function progressLine(id: string, { snapshot, matched, last }: JoinProgress): string {
  const [done, all] = snapshot === null ? [matched, last] : [snapshot.receivedBytes, snapshot.bytes];
  const share = Math.min(1, done / Math.max(1, all));
  const bar = "█".repeat(Math.round(share * BAR_WIDTH)).padEnd(BAR_WIDTH, "·");
  const part = snapshot === null ? `log, ${matched} of ${last} entries` : snapshotText(snapshot);
  return `${id}  [${bar}]  ${Math.floor(share * 100)} %  ${part}`;
}

function snapshotText({ receivedBytes, bytes }: NonNullable<JoinProgress["snapshot"]>): string {
  const mebibytes = (count: number): string => (count / 2 ** 20).toFixed(1);
  return receivedBytes >= bytes
    ? `restoring a snapshot of ${mebibytes(bytes)} MiB`
    : `snapshot, ${mebibytes(receivedBytes)} of ${mebibytes(bytes)} MiB`;
}

export const transferCommand: ClientCommand = {
  name: "transfer",
  summary: "Hand leadership to another voter, without waiting for an election timeout.",
  options: ["to"],
  examples: [
    ["rxraft transfer", "to the most up-to-date voter"],
    ["rxraft transfer --to b", ""],
  ],
  run: async (context) => {
    const { cluster, flags } = context;
    const body = flags.to === undefined ? {} : { to: flags.to };
    const moved = await cluster.json<{ from: string; to: string; ms: number }>(
      cluster.leader("POST", "/transfer", body),
    );
    print(context, moved, () => `leadership moved from ${moved.from} to ${moved.to} in ${moved.ms} ms`);
    return EXIT.ok;
  },
};

export const stepDownCommand: ClientCommand = {
  name: "step-down",
  summary: "Make the leader give up leadership. The voters then elect a leader.",
  examples: [["rxraft step-down", ""]],
  run: async (context) => {
    const { cluster } = context;
    const { node, term } = await cluster.json<{ node: string; term: number }>(cluster.leader("POST", "/step-down", {}));
    print(context, { node, term }, () => `${node}, the leader of term ${term}, gives up leadership`);
    return EXIT.ok;
  },
};

export const campaignCommand: ClientCommand = {
  name: "campaign",
  arguments: "<id>",
  summary:
    "Ask a node to start an election. The node refuses while it hears from a leader; use `transfer` in that case.",
  examples: [["rxraft campaign b", ""]],
  run: async (context) => {
    const [id = ""] = context.args;
    const started = await context.cluster.json<{ node: string; term: number }>(
      context.cluster.node(id, "POST", "/campaign", {}),
    );
    print(context, started, () => `asked ${started.node} to start an election`);
    return EXIT.ok;
  },
};

export const pauseCommand = electionsCommand(
  "pause",
  true,
  "Leave elections to the other voters, for maintenance. The node still votes and follows, and a leader stays the leader. It campaigns only after five election timeouts without a leader. `resume` or a restart ends the pause.",
  "leaves elections to the other voters until `rxraft resume`",
);

export const resumeCommand = electionsCommand(
  "resume",
  false,
  "Allow a node to start elections again.",
  "may start elections again",
);

function electionsCommand(name: string, paused: boolean, summary: string, result: string): ClientCommand {
  return {
    name,
    arguments: "<id>",
    summary,
    examples: [[`rxraft ${name} b`, ""]],
    run: async (context) => {
      const [id = ""] = context.args;
      const done = await context.cluster.json<{ node: string; paused: boolean }>(
        context.cluster.node(id, "POST", "/elections", { paused }),
      );
      print(context, done, () => `${done.node} ${result}`);
      return EXIT.ok;
    },
  };
}
