/** The option `peers` as one string. It is parsed where it enters, so all other code sees an object. */
import type { NodeId } from "../core/entry.js";
import { isRecord } from "../core/is-record.js";
import type { NewNode } from "../core/membership.js";
import { nodesOf, parsePeers } from "./address-text.js";
import { ConfigError, messageOf } from "./errors.js";

export type PeersById = Readonly<Record<NodeId, NewNode>>;
/** The members by their ids, or one string like `--peers`. It may be an environment variable. */
export type PeersOption = PeersById | string | undefined;

/** The options after `withParsedPeers`. */
export type ParsedPeers<Options> = { [Name in keyof Options]: Name extends "peers" ? PeersById : Options[Name] };

/** Returns the options with `peers` as an object, and leaves all other checks to the caller. @throws {ConfigError} */
export function withParsedPeers<Options extends { readonly peers?: PeersOption }>(
  options: Options,
): ParsedPeers<Options> {
  if (!isRecord(options) || typeof options.peers !== "string") return options as ParsedPeers<Options>;
  try {
    return { ...options, peers: nodesOf(parsePeers(options.peers)) } as ParsedPeers<Options>;
  } catch (error) {
    const allowed = `a list such as "a=10.0.0.1:7101/8101,b=10.0.0.2:7101/8101"; ${messageOf(error)}`;
    throw new ConfigError([{ option: "peers", value: options.peers, allowed }]);
  }
}
