/** The commands that show the data of a store whose `opsHandler` has `inspect: true`. */
import { printable } from "../base/printable.js";
import { count } from "../events/words.js";
import {
  actionTextOf,
  causeOf,
  detailsOf,
  MAX_PAGE_ITEMS,
  timeOf,
  type TransitionSummary,
  type ValuePage,
} from "../remote/watch/inspection.js";
import { type ClientCommand, type ClientContext, print, table } from "./client-command.js";
import { jsonOf, type Params, queryOf, refusalError, refusalOf } from "./cluster-client.js";
import { followStream } from "./follow-stream.js";
import type { HttpReply } from "./http-client.js";
import { CliError, EXIT, interruptedExit, type Style, unlessInterrupted } from "./terminal.js";
import { TransitionSources } from "./transition-sources.js";

const NEEDS = `
The command needs the role admin, and an opsHandler with \`inspect: true\`.
`;
/** One word, as wide as a time, so that the columns stay. */
const NO_TIME = "-".padEnd(24);
const PAGE_OPTIONS = ["offset", "limit", "consistency", "maxStalenessMs"] as const;

export const transitionsCommand: ClientCommand = {
  name: "transitions",
  arguments: "[words...]",
  summary:
    "Print each action that a store applies, with its user, its outcome and what it has changed, until Ctrl-C. With words, print only the actions in which all of them occur.",
  options: ["since", "count"],
  details: NEEDS,
  examples: [
    ["rxraft transitions", ""],
    ["rxraft transitions cancel 7 --since start", "who has cancelled order 7?"],
    ["rxraft transitions --json", "one JSON object per line"],
  ],
  run: async (context) => {
    const interrupt = context.interrupt();
    const tail = printTransitions(context, interrupt);
    await unlessInterrupted(tail, interrupt, () => undefined);
    return interrupt.aborted ? interruptedExit(interrupt) : EXIT.ok;
  },
};

export const stateCommand: ClientCommand = {
  name: "state",
  arguments: "[path]",
  summary: "Print a page of a store's state, or of the part at a path.",
  options: PAGE_OPTIONS,
  details: NEEDS,
  examples: [
    ["rxraft state", ""],
    ["rxraft state state.orders --offset 100", "the second page of a part"],
  ],
  run: (context) => printPage(context, "/state.json", { path: context.args[0] }),
};

export const queryCommand: ClientCommand = {
  name: "query",
  arguments: "<name> [argument]",
  summary: "Print a page of the answer to one of a store's queries. An argument that is not JSON counts as a string.",
  options: ["path", ...PAGE_OPTIONS],
  details: NEEDS,
  examples: [
    ["rxraft query newest", ""],
    ["rxraft query order 7 --json", "with an argument"],
  ],
  run: (context) => {
    const [name, argument] = context.args;
    const { path } = context.flags;
    const json = argument === undefined ? undefined : asJson(argument);
    return printPage(context, "/query.json", { name, argument: json, path });
  },
};

async function printPage(context: ClientContext, resource: string, params: Params): Promise<number> {
  const { offset, consistency, maxStalenessMs } = context.flags;
  const limit = context.flags.limit && Math.min(context.flags.limit, MAX_PAGE_ITEMS);
  const url = resource + queryOf({ ...params, offset, limit, consistency, maxStalenessMs });
  const page = jsonOf(unlessOff(await context.cluster.anyNode("GET", url))) as ValuePage;
  print(context, page, () => linesOf(page, context.terminal.style));
  if (page.next !== null && context.flags.json !== true)
    context.notes.line(`${count((page.size ?? 0) - page.next)} more; go on with --offset ${page.next}`);
  return EXIT.ok;
}

function linesOf({ path, entries, value, size }: ValuePage, style: Style): string[] {
  if (entries === undefined) return [printable(JSON.stringify(value))];
  if (entries.length === 0) return [printable(size === 0 ? `${path} is empty` : `${path} ends before this offset`)];
  const rows = entries.map((entry) => [entry.path, "value" in entry ? JSON.stringify(entry.value) : entry.excerpt]);
  return table(["path", "value"], rows, style);
}

async function printTransitions(context: ClientContext, interrupt: AbortSignal): Promise<void> {
  const { cluster, args, flags, notes } = context;
  const query = queryOf({ match: args.join(" "), since: flags.since });
  const sources = new TransitionSources(context, `/transitions${query}`);
  let left = flags.count ?? Infinity;
  await cluster.learnMembers();
  await followStream(context, interrupt, {
    noun: "stream",
    open: async (call, lastEventId) => {
      const reply = await sources.open(call, lastEventId);
      if (reply.stream === undefined) throw refusalError(unlessOff(reply));
      return reply.stream;
    },
    handle: ({ event, data }) => {
      if (event === "TransitionsMissed") {
        const { after, through } = JSON.parse(data) as Gap;
        notes.line(`the node can't say whether the entries between ${after} and ${through} had transitions`);
      }
      if (event !== "Transition") return true;
      const summary = JSON.parse(data) as TransitionSummary;
      print(context, summary, () => transitionLines(summary, context.terminal.style));
      return (left -= 1) > 0;
    },
  });
}

interface Gap {
  readonly after: number;
  readonly through: number;
}

function transitionLines(summary: TransitionSummary, style: Style): string[] {
  const { index, refusal } = summary;
  const action = actionTextOf(summary);
  const timeMs = timeOf(summary);
  const time = timeMs === null ? NO_TIME : new Date(timeMs).toISOString();
  const cause = causeOf(summary);
  const head = [
    style("dim", `${time}  ${index}`),
    cause !== "" && style("bold", cause),
    action !== undefined && printable(action),
    refusal !== undefined && style("bad", `refused: ${refusal}`),
  ];
  return [head.filter(Boolean).join("  "), ...detailsOf(summary).map((line) => `    ${printable(line)}`)];
}

/** @throws {CliError} if the node doesn't have the routes of `inspect`. */
function unlessOff(reply: HttpReply): HttpReply {
  if (reply.status !== 404 || refusalOf(reply).code !== "no_such_resource") return reply;
  throw new CliError(
    "the node shows no data; give its opsHandler the option `inspect: true`, and check the path in --endpoint",
  );
}

function asJson(argument: string): string {
  try {
    JSON.parse(argument);
    return argument;
  } catch {
    return JSON.stringify(argument);
  }
}
