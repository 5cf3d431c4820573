import { type ClientCommand, print } from "./client-command.js";
import { jsonCall } from "./cluster-client.js";
import { EXIT } from "./terminal.js";

export const resetScheduleCommand: ClientCommand = {
  name: "reset-schedule",
  arguments: "<name>",
  summary: "Let a schedule go on with its first slot after now, such as after a wrong clock has silenced it.",
  examples: [
    ["rxraft reset-schedule report", "an unfinished slot is not run again"],
    ["rxraft reset-schedule node-cron/report", "a task of node-cron"],
  ],
  run: async (context) => {
    const { args, cluster } = context;
    const reset = await cluster.json<{ readonly name: string; readonly resetAt: number }>(
      cluster.anyNode("POST", "/reset-schedule", jsonCall({ name: args[0] })),
    );
    const time = new Date(reset.resetAt).toISOString();
    print(context, reset, () => `${JSON.stringify(reset.name)} goes on with its first slot after ${time}`);
    return EXIT.ok;
  },
};
