import type { CallOptions } from "../../base/call.js";
import { TimeoutError } from "../../base/errors.js";
import { NO_QUERY } from "../../node/engine/calls/reads.js";
import { HttpProblem, RETRY_SOON } from "./exchange.js";
import type { OpsNode } from "./handler.js";

/**
 * Waits until the member has applied all acknowledged writes.
 * @param outcome begins the message of a timeout, such as "nothing was reset".
 * @throws {HttpProblem} 503, which unlike 504 lets the caller try another member.
 */
export async function catchUp(node: OpsNode, outcome: string, options: CallOptions): Promise<void> {
  try {
    await node.read(NO_QUERY as never, options);
  } catch (error) {
    if (!(error instanceof TimeoutError)) throw error;
    const message = `${outcome}, because this member is not up to date: ${error.message}`;
    throw new HttpProblem(503, "unavailable", message, RETRY_SOON);
  }
}
