import type { NodeProcess } from "../../../lib/cli/cluster.js";

/** Sends a message over IPC, unless the process has ended. */
export function sendTo({ child }: NodeProcess, message: object): void {
  if (child.connected) child.send(message, () => undefined); // `exited` reports a dead process
}
