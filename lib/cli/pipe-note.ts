import type { PipeStatus } from "../core/application-events.js";
import { count, duration } from "../events/words.js";
import { describeFullness } from "../ops/status/pipes.js";
import type { Style } from "./terminal.js";

/** The line of a pipe in `rxraft status`. */
export function pipeNote(pipe: PipeStatus, style: Style): string {
  const name = JSON.stringify(pipe.name);
  if (pipe.waitsFor !== null) return style("plain", `Pipe ${name} has not started: ${pipe.waitsFor}.`);
  const backlog =
    pipe.backlog === 0
      ? "up to date"
      : `${count(pipe.backlog, "transition")} behind (${describeFullness(pipe)}); the oldest has waited ${duration(pipe.ageMs)}`;
  const loss = pipe.missed === 0 ? "" : ` It has lost ${count(pipe.missed, "transition")} since its start.`;
  const next = pipe.nextId === undefined || pipe.backlog === 0 ? "" : ` The next is ${pipe.nextId}.`;
  const failure = pipe.error === undefined ? "" : ` Its consumer has failed: ${pipe.error}`;
  return style("plain", `Pipe ${name}: ${backlog}.${next}${loss}${failure}`);
}
