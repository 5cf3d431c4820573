import { printable } from "../base/printable.js";
import { prefixProblem } from "./kv-service/kv-machine.js";
import type { SseMessage } from "../remote/watch/sse-parser.js";
import { type ClientCommand, type ClientContext, print } from "./client-command.js";
import { followStream } from "./follow-stream.js";
import { CliError, EXIT, interruptedExit, unlessInterrupted } from "./terminal.js";

export const watchCommand: ClientCommand = {
  name: "watch",
  arguments: "[prefix]",
  summary:
    "Print the keys that begin with the prefix, then each change, until Ctrl-C. If its node fails, the watch goes on at another. After the line `reset`, all keys are listed anew, up to the line `listed`.",
  examples: [
    ["rxraft watch config/", ""],
    ["rxraft watch config/ --json", "one JSON object per line, with values in base64"],
  ],
  run: async (context) => {
    const [prefix = ""] = context.args;
    const problem = prefixProblem(prefix);
    if (problem !== null) throw new CliError(problem, EXIT.usage);
    const interrupt = context.interrupt();
    await unlessInterrupted(watch(context, prefix, interrupt), interrupt, () => undefined);
    return interruptedExit(interrupt);
  },
};

/** The data of an event. */
interface Fields {
  readonly key?: string;
  readonly revision?: number;
  readonly value?: string;
}

function watch(context: ClientContext, prefix: string, interrupt: AbortSignal): Promise<void> {
  const { cluster, notes } = context;
  const path = `/kv?watch&values=base64&prefix=${encodeURIComponent(prefix)}`;
  return followStream(context, interrupt, {
    noun: "watch",
    open: (call) => cluster.learnMembers().then(() => cluster.stream(path, call)),
    handle: (message) => {
      printEvent(context, message);
      return true;
    },
    onResumed: () => notes.line("watching again"),
  });
}

function printEvent(context: ClientContext, { event, data }: SseMessage): void {
  const { style } = context.terminal;
  const fields = JSON.parse(data) as Fields;
  const { key, revision, value } = fields;
  print(context, { type: event, ...fields }, () => {
    if (key === undefined) return style("dim", event);
    const line = `${event.padEnd(6)}  ${String(revision)}  ${style("bold", key)}`;
    return value === undefined ? line : `${line}  ${printable(Buffer.from(value, "base64").toString())}`;
  });
}
