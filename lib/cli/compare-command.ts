import { printable } from "../base/printable.js";
import { ofNode } from "../core/entry.js";
import { describeComparison } from "../events/comparison-text.js";
import type { Compared } from "../events/internals.js";
import {
  type ClientCommand,
  type ClientContext,
  DEFAULT_TIMEOUT_S,
  DEFAULT_WAIT_S,
  print,
  table,
} from "./client-command.js";
import { type ClusterClient, jsonCall, jsonOf, refusalOf, REPLY_MARGIN_MS } from "./cluster-client.js";
import { NO_ANSWER_ADVICE } from "./status-command.js";
import { type Survey, survey } from "./survey.js";
import { CliError, EXIT, shortMessageOf, type Style } from "./terminal.js";

const VERDICT_EXIT = { equal: EXIT.ok, differ: EXIT.differ, unchecked: EXIT.unchecked } as const;
const VERDICT_TONE = { equal: "good", differ: "bad", unchecked: "notice" } as const;
const RETRY_MS = 200;

export const compareCommand: ClientCommand = {
  name: "compare",
  summary: "Compare the states of all members now, and show the values at the first difference.",
  defaultTimeoutS: DEFAULT_WAIT_S,
  details: `
A large state may take minutes. The command needs the role admin.
The exit code is 0 if the states are equal, 5 if they differ, and 6 if not all members were compared.
`,
  examples: [
    ["rxraft compare", ""],
    ["rxraft compare --json --timeout-s 3600", "for programs, with a very large state"],
  ],
  run: async (context) => {
    const deadline = context.now() + context.cluster.options.timeoutMs;
    const member = await findMember(context, Math.min(deadline, context.now() + 1000 * DEFAULT_TIMEOUT_S));
    context.notes.progress("comparing…");
    const timeoutMs = Math.max(1, Math.ceil(deadline - context.now()));
    const compared = await compareAt(member, context.cluster, timeoutMs).finally(() => context.notes.progress(""));
    print(context, compared, () => linesOf(compared, context.terminal.style));
    if (member.sqliteConflict !== null && context.flags.json !== true)
      context.notes.line(`Warning: ${printable(member.sqliteConflict)}.`);
    return VERDICT_EXIT[compared.comparison.verdict];
  },
};

interface Member {
  readonly node: string;
  readonly endpoint: string;
  readonly sqliteConflict: string | null;
}

/** Returns the member to ask. A cluster that is down, or that has no leader, doesn't get the long time limit. */
async function findMember(context: ClientContext, deadline: number): Promise<Member> {
  for (;;) {
    const found = await survey(context.cluster);
    const member = bestOf(found);
    if (member !== null) return member;
    if (context.now() + RETRY_MS >= deadline) {
      const reason = found.answers.size === 0 ? NO_ANSWER_ADVICE : "there is no leader; see `rxraft status`";
      throw new CliError(reason, EXIT.unavailable);
    }
    await context.pause(RETRY_MS, new AbortController().signal);
  }
}

/** Any member with a leader will do. But the leader runs the checks, so it knows at once if it can't. */
function bestOf({ answers }: Survey): Member | null {
  const led = [...answers.values()]
    .filter(({ metrics }) => metrics.runningState === "running" && metrics.leaderId !== null)
    .sort((a, b) => b.metrics.term - a.metrics.term);
  const best = led.find(({ metrics }) => metrics.nodeId === led[0]?.metrics.leaderId) ?? led[0];
  if (best === undefined) return null;
  return { node: best.metrics.nodeId, endpoint: best.endpoint, sqliteConflict: best.metrics.sqliteConflict };
}

async function compareAt({ node, endpoint }: Member, cluster: ClusterClient, timeoutMs: number): Promise<Compared> {
  const call = jsonCall({ timeoutMs });
  const reply = await cluster.named
    .send(endpoint, "POST", "/compare", { ...call, node, timeoutMs: timeoutMs + REPLY_MARGIN_MS })
    .catch((error: unknown) => {
      throw new CliError(printable(`no answer from ${endpoint}: ${shortMessageOf(error)}`), EXIT.unavailable);
    });
  // An error that comes late has the status 200.
  const { code, message } = refusalOf(reply);
  if (code === "not_comparable") throw new CliError(printable(message), EXIT.unchecked);
  if (code === "timeout" || code === "not_running") throw new CliError(printable(message), EXIT.unavailable);
  const body = jsonOf(reply) as Partial<Compared> | null;
  if (body?.comparison === undefined) throw new CliError(printable(message));
  return body as Compared;
}

function linesOf({ comparison, values }: Compared, style: Style): string[] {
  const { verdict, difference, equalIndex } = comparison;
  const headline = style(VERDICT_TONE[verdict], describeComparison(comparison));
  if (difference === null) return [headline];
  // A difference stands while one of its members is down. Nobody shows values then.
  const rows = difference.groups.flatMap((group) => {
    const value = ofNode(values, group[0] ?? "");
    return value === undefined ? [] : [[group.join(", "), value]];
  });
  const since = equalIndex > 0 ? `; all were equal at entry ${equalIndex}` : "";
  return [
    headline,
    ...(rows.length === 0 ? [] : table(["members", "value"], rows, style)),
    `found at entry ${difference.index}${since}`,
  ];
}
