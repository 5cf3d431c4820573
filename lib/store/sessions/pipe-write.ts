import type { Applied, CallOptions } from "../../base/call.js";
import { isAttempt } from "../../base/caller-limit.js";
import { encodeCommand } from "../../base/codec/index.js";
import { fieldsOf } from "../../base/fields.js";
import { limitsOf } from "../../base/limits.js";
import type { Propose } from "../../base/node-hook.js";
import type { PipeService } from "../coordination/pipes/pipe-service.js";
import { PendingBytes } from "../pending-bytes.js";

/** Judges the actions that a program proposes to the node of a reducer. */
export function pipeWrite({ admission, internals }: PipeService): Propose {
  const { clock, commandCodec, propose } = internals;
  const pendingBytes = new PendingBytes();
  async function admit(command: unknown, options: CallOptions): Promise<Applied<unknown>> {
    const limits = limitsOf("propose", options, internals.checkCall(options), clock);
    // The caller may change the command while it waits.
    const payload = encodeCommand(commandCodec, command, internals.limits.maxCommandBytes, 0, internals.keepsBuffers());
    const send = (): Promise<Applied<unknown>> => {
      const timeoutMs = Math.max(1, Math.round(limits.deadline - clock.now()));
      return propose(commandCodec.decode(payload), { ...options, timeoutMs });
    };
    const release = pendingBytes.reserve(payload.length);
    return admission.send(payload.length, {}, limits, send).finally(release);
  }
  // A session has judged its action already.
  return (command, options) =>
    admission.isNeeded && "command" in fieldsOf(command) && !isAttempt(options)
      ? admit(command, options)
      : propose(command, options);
}
