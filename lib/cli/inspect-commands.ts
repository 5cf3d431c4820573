/** The commands that show the data of a store whose `opsHandler` has `inspect: true`. */
import { printable } from "../base/printable.js";
import {
  causeOf,
  detailsOf,
  MAX_PAGE_ITEMS,
  type TransitionSummary,
  type ValuePage,
} from "../remote/watch/inspection.js";
import { SseParser } from "../remote/watch/sse-parser.js";
import { type ClientCommand, type ClientContext, print, table } from "./client-command.js";
import { jsonOf, refusalError, refusalOf } from "./cluster-client.js";
import { SILENCE_MS } from "./event-tail.js";
import type { HttpReply } from "./http-client.js";
import { CliError, EXIT, interruptedExit, messageOf, number, type Style, unlessInterrupted } from "./terminal.js";

const RETRY_MS = 500;
const NEEDS = `
The command needs the role admin, and an opsHandler with \`inspect: true\`.
`;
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
    const tail = new TransitionTail(context, interrupt).run();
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
    return printPage(context, "/query.json", {
      name,
      argument: argument === undefined ? argument : asJson(argument),
      path,
    });
  },
};

type Params = Readonly<Record<string, string | number | undefined>>;

async function printPage(context: ClientContext, resource: string, params: Params): Promise<number> {
  const { offset, consistency, maxStalenessMs } = context.flags;
  const limit = context.flags.limit && Math.min(context.flags.limit, MAX_PAGE_ITEMS);
  const url = urlOf(resource, { ...params, offset, limit, consistency, maxStalenessMs });
  const page = jsonOf(unlessOff(await context.cluster.anyNode("GET", url))) as ValuePage;
  print(context, page, () => linesOf(page, context.terminal.style));
  if (page.next !== null && context.flags.json !== true)
    context.notes.line(`${number((page.size ?? 0) - page.next)} more; go on with --offset ${page.next}`);
  return EXIT.ok;
}

function linesOf({ path, entries, value, size }: ValuePage, style: Style): string[] {
  if (entries === undefined) return [printable(JSON.stringify(value))];
  if (entries.length === 0) return [printable(size === 0 ? `${path} is empty` : `${path} ends before this offset`)];
  const rows = entries.map((entry) => [entry.path, "value" in entry ? JSON.stringify(entry.value) : entry.excerpt]);
  return table(["path", "value"], rows, style);
}

class TransitionTail {
  #lastEventId = "";
  #left: number;

  constructor(
    private readonly context: ClientContext,
    private readonly interrupt: AbortSignal,
  ) {
    this.#left = context.flags.count ?? Infinity;
  }

  /** Only the first connection has a time limit. @throws {CliError} */
  async run(): Promise<void> {
    const { context, interrupt } = this;
    await context.cluster.learnMembers();
    let stream: AsyncIterable<Uint8Array> | null = await this.#connect();
    while (stream !== null) {
      const reason = await this.#printAll(stream).catch(messageOf);
      if (this.#left === 0 || interrupt.aborted) return;
      context.notes.line(`the stream was cut off: ${printable(reason)}; trying again`);
      stream = await this.#reconnect();
    }
  }

  async #connect(): Promise<AsyncIterable<Uint8Array>> {
    const { cluster, args, flags } = this.context;
    const url = urlOf("/transitions", { match: args.join(" "), since: flags.since });
    const headers = this.#lastEventId === "" ? {} : { "Last-Event-ID": this.#lastEventId };
    const reply = await cluster.anyNode("GET", url, { headers, isStreamed: true, silenceMs: () => SILENCE_MS });
    if (reply.stream === undefined) throw refusalError(unlessOff(reply));
    return reply.stream;
  }

  /** Null if the command is interrupted first. */
  async #reconnect(): Promise<AsyncIterable<Uint8Array> | null> {
    for (;;) {
      await this.context.pause(RETRY_MS, this.interrupt);
      if (this.interrupt.aborted) return null;
      try {
        return await this.#connect();
      } catch (error) {
        if (!(error instanceof CliError) || error.exitCode !== EXIT.unavailable) throw error;
      }
    }
  }

  /** Reads no faster than the output is read. Resolves with the reason why the stream has ended. */
  async #printAll(stream: AsyncIterable<Uint8Array>): Promise<string> {
    const { context } = this;
    const parser = new SseParser(this.#lastEventId);
    const decoder = new TextDecoder();
    for await (const chunk of stream) {
      const messages = parser.push(decoder.decode(chunk, { stream: true }));
      this.#lastEventId = parser.lastEventId;
      for (const { event, data } of messages) {
        if (event === "TransitionsMissed") this.#noteGap(JSON.parse(data) as Gap);
        if (event !== "Transition") continue;
        const summary = JSON.parse(data) as TransitionSummary;
        print(context, summary, () => transitionLines(summary, context.terminal.style));
        if ((this.#left -= 1) === 0) return "the count is reached";
      }
      await context.whenWritten();
    }
    return "the node has closed the connection";
  }

  #noteGap({ after, through }: Gap): void {
    this.context.notes.line(`the node can't say whether the entries between ${after} and ${through} had transitions`);
  }
}

interface Gap {
  readonly after: number;
  readonly through: number;
}

function transitionLines(summary: TransitionSummary, style: Style): string[] {
  const { index, now, appliedAt, action, refusal } = summary;
  const cause = causeOf(summary);
  const head = [
    style("dim", `${new Date(now ?? appliedAt).toISOString()}  ${index}`),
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

function urlOf(resource: string, params: Params): string {
  const pairs = Object.entries(params).flatMap(([name, value]) =>
    value === undefined ? [] : [[name, String(value)] as [string, string]],
  );
  return `${resource}?${new URLSearchParams(pairs).toString()}`;
}

function asJson(argument: string): string {
  try {
    JSON.parse(argument);
    return argument;
  } catch {
    return JSON.stringify(argument);
  }
}
