import { count, list } from "../events/words.js";
import type { PipeReset } from "../ops/http/pipe-reset.js";
import type { PipeSkip } from "../ops/http/pipe-skip.js";
import { type ClientCommand, type ClientContext, print } from "./client-command.js";
import { jsonCall, jsonOf, refusalOf } from "./cluster-client.js";
import { CliError, EXIT } from "./terminal.js";

export const resetPipeCommand: ClientCommand = {
  name: "reset-pipe",
  arguments: "<name>",
  summary: "Retire a pipe, and drop the transitions that it has not delivered.",
  examples: [["rxraft reset-pipe webhook", "if a process still runs the pipe, it starts anew"]],
  run: async (context) => {
    const reset = (await post(context, "/reset-pipe", { name: context.args[0] })) as PipeReset;
    print(context, reset, () => linesOf(reset));
    return EXIT.ok;
  },
};

export const skipTransitionCommand: ClientCommand = {
  name: "skip-transition",
  arguments: "<pipe> <id>",
  summary: "Let a pipe go on without the one transition at which it is stuck.",
  examples: [["rxraft skip-transition webhook 17:1", "`rxraft status` shows the id"]],
  run: async (context) => {
    const [name, id] = context.args;
    const skip = (await post(context, "/skip-transition", { name, id })) as PipeSkip;
    print(context, skip, () => `The pipe ${JSON.stringify(skip.name)} goes on without the transition ${skip.id}.`);
    return EXIT.ok;
  },
};

async function post({ cluster }: ClientContext, path: string, body: object): Promise<unknown> {
  const reply = await cluster.anyNode("POST", path, jsonCall(body));
  if (reply.status === 404 && refusalOf(reply).code === "no_such_resource")
    throw new CliError(`the node has no route ${path}; check the path in --endpoint`);
  return jsonOf(reply);
}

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
