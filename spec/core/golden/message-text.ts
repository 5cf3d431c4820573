import type { RaftMessage } from "../../../lib/core/messages.js";
import type { Input } from "../../../lib/core/turn.js";
import { entriesText, idText, membersText } from "./words.js";

/** The text of a message in a transcript, with every field that affects the protocol. */
export function messageText(message: RaftMessage): string {
  const term = `t${message.term}`;
  switch (message.type) {
    case "preVoteRequest":
      return `pre-vote? ${term}, log ${idText(message.lastLog)}`;
    case "preVoteReply":
      return `pre-vote ${yes(message.granted)} ${term}`;
    case "voteRequest":
      return `vote? ${term}, log ${idText(message.lastLog)}${message.transfer ? ", by transfer" : ""}`;
    case "voteReply":
      return `vote ${yes(message.granted)} ${term}`;
    case "append":
      return `append ${term} r${message.round} after ${idText(message.previous)} [${entriesText(message.entries)}] commit ${message.commit}`;
    case "appendReply":
      return `append ok ${term} r${message.round} matched ${message.matched}${willingText(message.willing)}`;
    case "appendRejected":
      return `append no ${term} r${message.round} at ${message.rejected}, common ${idText(message.hint)}`;
    case "heartbeat":
      return `heartbeat ${term} r${message.round} commit ${message.commit}`;
    case "heartbeatReply":
      return `heartbeat ok ${term} r${message.round}${willingText(message.willing)}`;
    case "installSnapshot": {
      const { last, configuration, bytes } = message.snapshot;
      const end = message.offset + message.data.length;
      return `snapshot ${term} r${message.round} through ${idText(last)} (${membersText(configuration)}), bytes ${message.offset}..${end} of ${bytes}`;
    }
    case "installSnapshotReply":
      return `snapshot ${message.installed ? "ok" : "received"} ${term} r${message.round} through ${idText(message.last)} matched ${message.matched}`;
    case "timeoutNow":
      return `timeout now ${term}`;
    case "introduction":
      return `introduction${message.wantsReply ? "?" : ""}`;
    default:
      return message satisfies never;
  }
}

/** The text of an input, in the first line of a turn. */
export function inputText(input: Input): string {
  switch (input.type) {
    case "message":
      return `${input.from}: ${messageText(input.message)}`;
    case "propose":
      return `propose ${input.payloads.map(commandText).join(" ")}`;
    case "read":
      return `${input.lease ? "lease read" : "read"} ${input.id}`;
    case "persisted":
      return `write ${input.writeId} is durable`;
    case "applied":
      return `applied through ${input.through}`;
    case "entriesRead":
      return `log read for ${input.peer}: [${entriesText(input.entries)}]`;
    case "connection":
      return `connection to ${input.peer} ${input.up ? "up" : "down"}`;
    case "snapshotSaved":
    case "snapshotInstalled":
      return `${input.type === "snapshotSaved" ? "snapshot saved" : "snapshot restored"} through ${idText(input.snapshot.last)} (${membersText(input.snapshot.configuration)})`;
    case "snapshotStaged":
      return `snapshot staged through ${idText(input.last)}`;
    case "snapshotAbandoned":
      return "snapshot abandoned";
    case "snapshotSendEnded":
      return `snapshot to ${input.peer} ${input.outcome}`;
    case "compact":
      return `compact through ${input.through}`;
    case "changeMembership":
      return `change ${input.id} ${JSON.stringify(input.change).replaceAll('"', "")}${input.expected === null ? "" : ` if at ${input.expected}`}${input.force === true ? " by force" : ""}`;
    case "transfer":
      return `transfer to ${input.to ?? "any voter"} within ${input.timeoutMs} ms`;
    case "withdrawChange":
      return `withdraw change ${input.id}`;
    case "stepDown":
      return "step down";
    case "campaign":
      return "campaign";
    case "stopping":
      return "the node is about to stop";
    case "suspended":
      return "the machine was suspended";
    case "storageSpace":
      return input.error ?? "the disk has space";
    case "health":
      return input.trouble ?? "the node has no trouble";
    case "pauseElections":
      return `${input.paused ? "pause" : "resume"} elections`;
    case "permitFounding":
      return input.isPermitted ? "found() is called" : "found() has ended";
    case "found":
      return `found ${membersText(input.configuration)}`;
    case "versionReport":
      return `${input.from} reads ${JSON.stringify(input.own)} and wants ${JSON.stringify(input.wanted)}`;
    case "commitHint":
      return `${input.from} has committed entry ${input.committed.index} of term ${input.committed.term}`;
    case "foreignPeer":
      return `${input.peer} answers from another history`;
    case "replaceState":
      return `replace the state of ${input.peer}`;
    case "wantsState":
      return input.isWanted ? "wants the leader's state" : "keeps its state";
    case "emptyPeers":
      return `empty peers get ${input.needSnapshots ? "a snapshot" : "the log"}`;
    case "halt":
      return `halt (${input.reason})`;
    default:
      return input satisfies never;
  }
}

function commandText(payload: Uint8Array): string {
  return payload.length > 8 ? `(${payload.length} bytes)` : new TextDecoder().decode(payload);
}

function yes(granted: boolean): string {
  return granted ? "yes" : "no";
}

function willingText(isWilling: boolean): string {
  return isWilling ? "" : ", unwilling";
}
