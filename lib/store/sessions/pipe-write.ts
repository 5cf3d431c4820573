import type { Applied, CallOptions } from "../../base/call.js";
import { CALLER_LIMIT_MS } from "../../base/caller-limit.js";
import { fieldsOf } from "../../base/fields.js";
import { limitsOf } from "../../base/limits.js";
import type { CommandPath, Propose } from "../../base/node-hook.js";
import type { PipeService } from "../coordination/pipes/pipe-service.js";
import { estimateBytes } from "../pending-bytes.js";

/** Judges the actions that a program proposes to the node of a reducer. Those of a session have been judged already. */
export function pipeWrite({ admission, coordination: { clock } }: PipeService, path: CommandPath): Propose {
  const admit = async (command: unknown, options: CallOptions): Promise<Applied<unknown>> => {
    const limits = limitsOf("propose", options, path.checkCall(options), clock);
    const send = (): Promise<Applied<unknown>> =>
      path.propose(command, { ...options, timeoutMs: Math.max(1, Math.round(limits.deadline - clock.now())) });
    return admission.send(estimateBytes(fieldsOf(command)["command"]), {}, limits, send);
  };
  return (command, options) =>
    admission.isNeeded && "command" in fieldsOf(command) && !(CALLER_LIMIT_MS in fieldsOf(options))
      ? admit(command, options)
      : path.propose(command, options);
}
