import { fieldsOf } from "../../base/fields.js";
import type { CommandGate } from "../../base/node-hook.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";
import type { PipeService } from "../coordination/pipes/pipe-service.js";
import { Gate } from "../reducer/gate.js";

/** Lets `first` decide, and then holds back the application's commands while a pipe is about to start. */
export function pipeGate(pipes: PipeService, first: CommandGate | null): CommandGate {
  const { clock, lifetime, node } = pipes.coordination;
  const gate = new Gate(clock, pipes.internals.limits.maxPendingProposals);
  const isHeld = (command: unknown): boolean => pipes.holdsActions && "command" in fieldsOf(command);
  const diagnose = (): string => `a new pipe has to start first; ${diagnoseMetrics(node.metrics.value)}`;
  lifetime.add(pipes.unstartedChanges.subscribe(() => gate.review()));
  lifetime.add(() => gate.close(node.metrics.value.runningState));
  return {
    preparesAnew: first?.preparesAnew === true,
    holds: (command) => first?.holds(command) === true || isHeld(command),
    async whenOpen(command, limits) {
      if (first?.holds(command) === true) await first.whenOpen(command, limits);
      if (isHeld(command)) await gate.pass(() => isHeld(command), limits, diagnose);
    },
    afterUpgrade: async (limits) => first?.afterUpgrade(limits),
  };
}
