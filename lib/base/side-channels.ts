import type { LogId } from "../core/entry.js";
import type { ForwardReply, ForwardRequest, PeerMessage } from "./ports.js";

/**
 * These protocols travel as forwarded `admin` calls or their replies, which every transport carries. Each has an id that
 * no call has. So a node that doesn't know a channel ignores a reply; it refuses the first request, and drops the
 * others as duplicates.
 *
 * To tell the other members something about this one, add a fact to `member-facts.ts` instead of a channel.
 */
const CHANNELS = { versions: 0, comparison: 1, clocks: 2, commitHints: 3, facts: 4 } as const;

export type Channel = keyof typeof CHANNELS;

const NAMES = new Map<number, string>(Object.entries(CHANNELS).map(([name, id]) => [id, name]));

/** The protocol of a message, or of such a node's refusal of one; null for any other message. */
export function channelOf(message: PeerMessage): Channel | null {
  const mayBe = message.type === "forwardReply" || (message.type === "forwardRequest" && message.operation === "admin");
  return mayBe ? ((NAMES.get(message.id) as Channel | undefined) ?? null) : null;
}

export function requestOn(channel: Channel, payload: Uint8Array, timeoutMs = 0): ForwardRequest {
  return { type: "forwardRequest", id: CHANNELS[channel], operation: "admin", payload, timeoutMs };
}

export function replyOn(channel: Channel, { index, term }: LogId, value: Uint8Array): ForwardReply {
  return { type: "forwardReply", id: CHANNELS[channel], outcome: { ok: true, index, term, value } };
}
