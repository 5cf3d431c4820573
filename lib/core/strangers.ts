/**
 * Keeps an empty server with `peers` out of other people's clusters. Addresses get reused, and ids such as "b" are
 * common, so the first leader that calls may belong to another service.
 *
 * The server follows any leader until that leader offers a configuration, in entry 1 or in a snapshot. It joins if:
 *
 * - the configuration lists another of its `peers` with the same address, or
 * - one of its `peers`, reached at the listed address, belongs to that cluster. The offered configuration may be older
 *   than the addresses, or than the peers' membership.
 *
 * Otherwise it stores no entry, and ignores that cluster until a peer vouches for it. A server whose `peers` name only
 * itself has nothing to compare, and joins any cluster.
 */
import { type Configuration, decodeConfiguration } from "./configuration.js";
import { type Incarnation, type NodeId, ofNode } from "./entry.js";
import { isReadable } from "./follower.js";
import { type Founding, freshAnswerOf, listenMs } from "./founding.js";
import type { Introduction, MessageHeader, RaftMessage } from "./messages.js";
import { setLeader } from "./roles.js";
import { Following, type RaftState } from "./state.js";
import type { ConnectionInput } from "./turn.js";

/** What an empty server knows about the clusters around it. */
export class Strangers {
  /** The refused clusters by their histories, each with the leader that made the offer. */
  readonly refused = new Map<Incarnation, NodeId>();
  /** Since when this server's own connection to each peer has been up. */
  readonly reachedSince = new Map<NodeId, number>();
  /** The history that each peer has named at its listed address. */
  readonly vouched = new Map<NodeId, Incarnation>();
}

const MAX_REFUSED = 16;

/** Judges a message that arrives during the founding. Returns true if the message must be ignored. */
export function isFromStranger(raft: RaftState, founding: Founding, from: NodeId, message: RaftMessage): boolean {
  const { history = 0 } = message;
  const { refused, vouched } = founding.strangers;
  if (message.type === "introduction") noteVouching(raft, founding, from, message);
  if (history === 0 || [...vouched.values()].includes(history)) return false;
  if (refused.has(history)) return true;
  if (message.type === "introduction") return false;
  if (isNamesake(raft, founding, from, history)) return true;
  const offered = offerIn(message);
  if (offered === null || isFamiliar(raft.id, founding.configuration, offered)) return false;
  refuse(raft, founding, from, history);
  return true;
}

export function noteConnection(
  raft: RaftState,
  founding: Founding,
  { peer, up, error, isHandshake }: ConnectionInput,
): void {
  if (isHandshake === true) founding.handshakeErrors.set(peer, error);
  else founding.handshakeErrors.delete(peer);
  const { reachedSince } = founding.strangers;
  if (!up) reachedSince.delete(peer);
  else if (!reachedSince.has(peer) && founding.configuration.voters.includes(peer)) reachedSince.set(peer, raft.now);
}

/**
 * A stranger may have the id of a peer. While the peer is unreachable, a transport may deliver this server's questions
 * over the stranger's connection. So only an answer counts, and only once such earlier questions are out of date.
 */
function noteVouching(raft: RaftState, founding: Founding, from: NodeId, message: Introduction & MessageHeader): void {
  const { history = 0, wantsReply, founders } = message;
  const { reachedSince, vouched, refused } = founding.strangers;
  const reachedMs = raft.now - (reachedSince.get(from) ?? Infinity);
  // A peer that is founding has not joined either, although it names the history of the leader that it follows.
  if (wantsReply || history === 0 || founders !== 0 || reachedMs < raft.options.electionTimeoutMinMs) return;
  vouched.set(from, history);
  refused.delete(history);
}

/**
 * True if the peer with the sender's id has just said that it is in no cluster, and has not founded this one. Replies
 * would go to that peer, so the sender would never get as far as an offer, and would postpone the founding for ever.
 */
function isNamesake(raft: RaftState, founding: Founding, from: NodeId, history: Incarnation): boolean {
  const answer = freshAnswerOf(raft, founding, from);
  if (answer?.history !== 0 || answer.founders !== founding.hash) return false;
  return ![...founding.answers.values()].some(({ incarnation }) => incarnation === history);
}

/** The configuration that an empty server would store first if it accepted the message; null for none. */
function offerIn(message: RaftMessage): Configuration | null {
  if (message.type === "installSnapshot") return message.snapshot.configuration;
  const first = message.type === "append" ? message.entries[0] : undefined;
  const isOffer = first?.index === 1 && first.kind === "configuration" && isReadable(first);
  return isOffer ? decodeConfiguration(first.payload) : null;
}

function isFamiliar(own: NodeId, peers: Configuration, offered: Configuration): boolean {
  const others = peers.voters.filter((id) => id !== own);
  return others.length === 0 || others.some((id) => ofNode(offered.nodes, id)?.address === peers.nodes[id]?.address);
}

function refuse(raft: RaftState, founding: Founding, leader: NodeId, history: Incarnation): void {
  const { refused } = founding.strangers;
  if (refused.size >= MAX_REFUSED) refused.clear();
  refused.set(history, leader);
  if (raft.joinedHistory !== history && raft.joinedHistory !== 0) return;
  raft.joinedHistory = 0;
  setLeader(raft, null);
  // The right leader may have the same term. It must not take the stranger's rounds for answers to its own.
  raft.following = new Following();
  // Listen once more instead of ending a postponement at once, because this server's own cluster may have caused it.
  founding.listenUntil = Math.min(founding.listenUntil, raft.now + listenMs(raft));
  founding.askAt = Math.min(
    founding.askAt,
    Math.max(founding.listenUntil, raft.now + raft.options.heartbeatIntervalMs),
  );
  founding.reportAt = Math.max(founding.listenUntil, raft.now) + raft.options.electionTimeoutMaxMs;
}
