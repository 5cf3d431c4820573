import type { PipeStatus } from "../core/application-events.js";
import { conditionOf, describeFullness } from "../ops/dashboard/pipes.js";
import { count, duration } from "../ops/dashboard/words.js";
import type { Style } from "./terminal.js";

const ADVICE = "Check its receiver, raise maxBacklogBytes, or if it is retired, run `rxraft reset-pipe`.";

/** The line of a pipe in `rxraft status`. */
export function pipeNote(pipe: PipeStatus, style: Style): string {
  const name = JSON.stringify(pipe.name);
  if (pipe.waitsFor !== null) return style("notice", `Warning: the pipe ${name} has not started: ${pipe.waitsFor}.`);
  const backlog =
    pipe.backlog === 0
      ? "up to date"
      : `${count(pipe.backlog, "transition")} behind (${describeFullness(pipe)}); the oldest has waited ${duration(pipe.ageMs)}`;
  const loss = pipe.missed === 0 ? "" : ` It has lost ${count(pipe.missed, "transition")} since its start.`;
  const condition = conditionOf(pipe);
  if (condition === "healthy") return style("plain", `Pipe ${name}: ${backlog}.${loss}`);
  return style(
    condition === "overflowed" ? "bad" : "notice",
    `Warning: the pipe ${name} is ${backlog}.${loss} ${ADVICE}`,
  );
}
