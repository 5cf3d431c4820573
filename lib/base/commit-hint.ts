import { EMPTY_PAYLOAD, type LogId } from "../core/entry.js";
import type { ForwardReply, PeerMessage } from "./ports.js";

/**
 * A hint (`core/commit-hints.ts`) travels as the reply to a forwarded call, which every transport carries. It has this
 * id, which no call has. So an older node ignores it.
 */
const HINT_ID = 3;

export function commitHintOf({ index, term }: LogId, isAnswer = false): ForwardReply {
  const value = isAnswer ? Uint8Array.of(1) : EMPTY_PAYLOAD;
  return { type: "forwardReply", id: HINT_ID, outcome: { ok: true, index, term, value } };
}

/** True for a hint that answers another one. */
export function isAnsweringHint(message: PeerMessage): boolean {
  return message.type === "forwardReply" && message.outcome.ok && message.outcome.value.length > 0;
}

/** The committed entry that a hint names; null for any other message. */
export function hintedCommit(message: PeerMessage): LogId | null {
  if (message.type !== "forwardReply" || message.id !== HINT_ID || !message.outcome.ok) return null;
  return { index: message.outcome.index, term: message.outcome.term };
}
