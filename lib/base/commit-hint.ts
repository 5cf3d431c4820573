import { EMPTY_PAYLOAD, type LogId } from "../core/entry.js";
import type { ForwardReply, PeerMessage } from "./ports.js";
import { channelOf, replyOn } from "./side-channels.js";

/** See `core/commit-hints.ts`. */
export function commitHintOf(committed: LogId, isAnswer = false): ForwardReply {
  return replyOn("commitHints", committed, isAnswer ? Uint8Array.of(1) : EMPTY_PAYLOAD);
}

/** True for a hint that answers another one. */
export function isAnsweringHint(message: PeerMessage): boolean {
  return message.type === "forwardReply" && message.outcome.ok && message.outcome.value.length > 0;
}

/** The committed entry that a hint names; null for any other message. */
export function hintedCommit(message: PeerMessage): LogId | null {
  if (message.type !== "forwardReply" || channelOf(message) !== "commitHints" || !message.outcome.ok) return null;
  return { index: message.outcome.index, term: message.outcome.term };
}
