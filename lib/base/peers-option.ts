/** The option `peers` as one string. It is parsed where it enters, so all other code sees an object. */
import type { NodeId } from "../core/entry.js";
import { isRecord } from "../core/is-record.js";
import type { NewNode } from "../core/membership.js";
import { nodesOf, parsePeers } from "./address-text.js";
import { ConfigError, messageOf } from "./errors.js";

/**
 * Lets a call pass a string as `peers`, or an environment variable. Programs read `peers` as an object from the types of
 * the options, and from the parameters of our functions, so a plain union would break them. Only a call infers `Given`
 * as a string. Anywhere else it is `AnyPeers` or `any`, and this type is only the object.
 * @hidden
 */
export type PeersOption<Given = never> =
  | Readonly<Record<NodeId, NewNode>>
  | (Given extends { readonly charAt: unknown }
      ? unknown extends Given
        ? never
        : Given | undefined
      : Readonly<Record<NodeId, NewNode>>);

/**
 * A string fits this type, but no part of it has `charAt`. Were `PeersOption` to test for `string`, the compiler
 * would allow for a string inside a wrapper of the type `typeof openRaftNode`.
 * @hidden
 */
export type AnyPeers = Iterable<string> | Readonly<Record<NodeId, NewNode>> | undefined;

/** Returns the options with `peers` as an object, and leaves all other checks to the caller. @throws {ConfigError} */
export function withParsedPeers<Options extends { readonly peers?: object }>(
  options: Omit<Options, "peers"> & { readonly peers?: unknown },
): Options {
  if (!isRecord(options) || typeof options.peers !== "string") return options as Options;
  try {
    return { ...(options as Options), peers: nodesOf(parsePeers(options.peers)) };
  } catch (error) {
    const allowed = `a list such as "a=10.0.0.1:7101/8101,b=10.0.0.2:7101/8101"; ${messageOf(error)}`;
    throw new ConfigError([{ option: "peers", value: options.peers, allowed }]);
  }
}
