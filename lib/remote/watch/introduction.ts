/** What a node says of itself without a token, so that a client can look at an address before it sends one there. */
import type { NodeId } from "../../core/entry.js";
import type { Identity } from "./trusted-addresses.js";

/** A header of the response to `/healthz`. */
export const NODE_HEADER = "Rxraft-Node";

export interface Introduction extends Identity {
  readonly node: NodeId;
}

/** Sends a GET without credentials. */
type Get = (path: string) => Promise<{ readonly header: string | null; readonly text: string }>;

export function nodeHeaderOf({
  node,
  clusterId = "",
  history,
}: Pick<Introduction, "node" | "history"> & { readonly clusterId: string | undefined }): string {
  return new URLSearchParams({ node, clusterId, history: String(history) }).toString();
}

/** Returns null if no rxraft node answers. */
export async function introductionFrom(get: Get): Promise<Introduction | null> {
  const { header, text } = await get("/healthz");
  const { node, clusterId, history } = Object.fromEntries(new URLSearchParams(header ?? ""));
  if (node !== undefined) return { node, history: Number(history), ...(clusterId && { clusterId }) };
  if (!text.includes('"runningState"')) return null;
  // During a rolling upgrade: a member of 0.8.0 tells only its id, and only in its metrics.
  const label = /^rxraft_.*\bnode_id="([^"]+)"/m.exec((await get("/metrics")).text)?.[1];
  return label === undefined ? null : { node: label, history: 0 };
}
