import { count, list } from "../ops/dashboard/words.js";
import type { PipeReset } from "../ops/http/pipe-reset.js";
import { type ClientCommand, print } from "./client-command.js";
import { jsonCall, jsonOf, refusalOf } from "./cluster-client.js";
import { CliError, EXIT } from "./terminal.js";

export const resetPipeCommand: ClientCommand = {
  name: "reset-pipe",
  arguments: "<name>",
  summary: "Retire a pipe, and drop the transitions that it has not delivered.",
  options: [],
  examples: [["rxraft reset-pipe webhook", "if a process still runs the pipe, it starts anew"]],
  run: async (context) => {
    const reply = await context.cluster.anyNode("POST", "/reset-pipe", jsonCall({ name: context.args[0] }));
    if (reply.status === 404 && refusalOf(reply).code === "no_such_resource")
      throw new CliError(
        "the node has no route /reset-pipe: its rxraft is too old for pipes, or the path in --endpoint is wrong",
      );
    const reset = jsonOf(reply) as PipeReset;
    print(context, reset, () => linesOf(reset));
    return EXIT.ok;
  },
};

function linesOf({ name, dropped, runningOn }: PipeReset): string[] {
  const outcome = `the pipe ${JSON.stringify(name)}, and dropped ${count(dropped, "undelivered transition")}.`;
  const restart = 'it starts anew, with a value whose reason is "start".';
  if (runningOn.length === 0) return [`Retired ${outcome}`, `If a process still runs the pipe, ${restart}`];
  return [
    `Reset ${outcome}`,
    `It still runs on ${list(runningOn)}, so ${restart}`,
    "To retire it, remove its pipeTransitions() from every member, and run this command again.",
  ];
}
