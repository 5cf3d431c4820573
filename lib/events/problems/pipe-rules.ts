import { shellWord } from "../../base/printable.js";
import type { PipeStatus } from "../../core/application-events.js";
import type { Facts, Finding, Rule } from "./rule.js";

/** These are no `afterMs` or `lastsMs`, because a member counts only the time in which it is up to date. */
export const PIPE_MS = { failing: 60_000, hanging: 300_000, abandoned: 60_000, afterLoss: 60_000 } as const;
/** The age of the oldest transition that waits. The gap keeps `pipeDelayed` from coming and going with each batch. */
export const PIPE_DELAY_MS = { begins: 900_000, ends: 600_000 } as const;

export const PIPE_PROBLEMS = {
  pipeStuck: {
    severity: "warning",
    subject: "pipe",
    causeRank: 1,
    title: "A pipe is stuck",
    message: 'The pipe "<pipe>" is stuck at the transition <id>, because its consumer fails or hangs.',
    nextStep:
      "Repair the receiver; `rxraft status` shows the consumer's error. If only this transition is at fault, run `rxraft skip-transition <name> <id>`.",
    about:
      "A pipe with a backlog has delivered nothing for a minute while its consumer fails, or for five minutes without an error. See [When a consumer fails](../guides/following-changes.md#when-a-consumer-fails).",
    warning: "RXRAFT_PIPE_STUCK",
  },
  pipeAbandoned: {
    severity: "warning",
    subject: "pipe",
    causeRank: 1,
    title: "No member runs a pipe",
    message: 'No member runs the pipe "<pipe>", so its backlog is not delivered.',
    nextStep:
      "Run the pipe under this name until it is up to date; it repeats, with the same keys, what a successor has delivered. If it is retired, drop its backlog with `rxraft reset-pipe <name>`.",
    about:
      "A pipe has had a backlog and no holder for a minute, usually because it was [renamed or retired](../guides/following-changes.md#add-change-or-retire-a-pipe).",
  },
  pipeFull: {
    severity: "critical",
    subject: "pipe",
    causeRank: 4,
    title: "A full pipe stops the writes",
    message: 'The pipe "<pipe>" is full or nearly full. A full pipe refuses new actions, and timers wait.',
    nextStep: "Repair the receiver, or raise maxBacklogBytes. Neither loses a transition.",
    about:
      "It begins when [the backlog](../guides/following-changes.md#the-backlog) takes five eighths of `maxBacklogBytes`, or with the first refusal.",
    lastsMs: 3_000,
  },
  pipeOverflow: {
    severity: "critical",
    subject: "pipe",
    causeRank: 5,
    title: "A pipe loses transitions",
    message: 'The pipe "<pipe>" has lost transitions, because its backlog has exceeded its bound.',
    nextStep: "Repair the receiver or raise maxBacklogBytes. Then bring the receiver up to date from a query.",
    about: "The consumer gets [one value for the gap](../guides/following-changes.md#gaps).",
    warning: "RXRAFT_PIPE_OVERFLOW",
  },
  pipeBehind: {
    severity: "warning",
    subject: "pipe",
    causeRank: 3,
    title: "A pipe falls behind",
    message: 'The backlog of the pipe "<pipe>" has reached half of its bound.',
    nextStep:
      "Repair the receiver, or raise maxBatch or maxBacklogBytes. If the pipe is retired, run `rxraft reset-pipe <name>`.",
    about: "See [The backlog](../guides/following-changes.md#the-backlog).",
    find: (metrics) =>
      pipesWhere(metrics, (pipe) =>
        isBehind(
          pipe,
          metrics.problems.some(({ code, subject }) => code === "pipeBehind" && subject === pipe.name),
        ),
      ),
  },
  pipeDelayed: {
    severity: "warning",
    subject: "pipe",
    causeRank: 2,
    title: "A pipe is late",
    message: 'The pipe "<pipe>" is late: its transitions wait for many minutes.',
    nextStep:
      "If the receiver is slow, speed it up or raise maxBatch. If one transition keeps crashing the process, find its id in `rxraft status`, and run `rxraft skip-transition`.",
    about:
      "The oldest transition of [the backlog](../guides/following-changes.md#the-backlog) has waited for 15 minutes, whatever the cause.",
  },
  pipeWaits: {
    severity: "warning",
    subject: "pipe",
    title: "A pipe has not started",
    message: 'The pipe "<pipe>" has not started, and will get no transition from before its start.',
    nextStep: "Remove the obstacle that the pipe's line in `rxraft status` names.",
    about:
      "The start of [a new pipe](../guides/following-changes.md#add-change-or-retire-a-pipe) has failed, or takes more than a few seconds.",
    // Without a leader, a member may only not know yet that the pipe has started.
    find: (metrics) =>
      metrics.leaderId !== null &&
      pipesWhere(metrics, ({ waitsFor, isCatchingUp }) => waitsFor !== null && isCatchingUp !== true),
  },
} satisfies Record<string, Rule>;

export function isBehind({ backlogBytes, maxBacklogBytes }: PipeStatus, wasBehind = false): boolean {
  return backlogBytes > 0 && backlogBytes >= maxBacklogBytes / (wasBehind ? 4 : 2);
}

export function isNearlyFull({ backlogBytes, maxBacklogBytes }: PipeStatus): boolean {
  return backlogBytes >= (5 / 8) * maxBacklogBytes;
}

/** The value `name` is for commands, so it is quoted for a shell if necessary. */
export function findingOf({ name, nextId = "" }: PipeStatus): Finding {
  const word = shellWord(name);
  return { pipe: name, name: name.startsWith("-") ? `-- ${word}` : word, id: nextId };
}

function pipesWhere({ application }: Facts, isAffected: (pipe: PipeStatus) => boolean): Finding[] | false {
  return application.pipes?.some(isAffected) === true && application.pipes.filter(isAffected).map(findingOf);
}
