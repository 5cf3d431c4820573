/**
 * Addresses, ids and lists of peers as people write them, on the command line and in the option `peers`. Each parser
 * throws an `Error` whose message the user sees. None judges a host, because a node with data must start with the
 * addresses that it has stored.
 */
import type { NodeInfo } from "../core/configuration.js";
import { isValidId } from "../core/entry.js";
import { type Address, formatAddress, parseAddress as splitAddress, shapeFault } from "./address.js";

/** The metadata key under which a node's HTTP address is stored. The value is `host:port` or a URL. */
export const HTTP_LABEL = "http";

/** Parses an address to listen on: `host:port`, `[ipv6]:port` or `:port`. The default host is 127.0.0.1. */
export function parseAddress(text: string): Address {
  const complete = text.replace(/^(?=:\d+$)/, "127.0.0.1");
  const address = splitAddress(complete);
  const fault = shapeFault(complete, { allowsAnyPort: true });
  if (address !== null && fault === null) return address;
  throw new Error(`${JSON.stringify(text)} is not an address; write host:port, such as 127.0.0.1:8101; ${fault}`);
}

/** Formats an address as `host:port` or `[ipv6]:port`. */
export function addressText({ host, port }: Address): string {
  return formatAddress(host, port);
}

/** Parses an address that other programs connect to, and normalizes it with `addressText`. */
export function parseKnownAddress(text: string): string {
  const address = parseAddress(text);
  if (address.port === 0) throw portZeroError(text);
  return addressText(address);
}

function portZeroError(text: string): Error {
  return new Error(`${JSON.stringify(text)} has port 0; write the port at which the server listens`);
}

/** Parses a list of HTTP addresses, such as `host:port,https://host/raft`. */
export function parseEndpoints(text: string): string[] {
  return text.split(",").map((part) => parseEndpoint(part.trim()));
}

/** Parses an HTTP address: `host:port`, or a URL with an optional path. Shortens `http://host:port` to `host:port`. */
export function parseEndpoint(text: string): string {
  const address = text.includes("/") ? null : parseKnownAddress(text);
  if (address !== null && URL.canParse(endpointUrl(address))) return address;
  const url = /^https?:\/\//i.test(text) && URL.canParse(text) ? new URL(text) : null;
  if (url === null)
    throw new Error(
      `${JSON.stringify(text)} is not an address; write host:port, or a URL such as https://host:3000/raft`,
    );
  if (url.href !== url.origin + url.pathname)
    throw new Error("the URL has a user name, a query or a fragment; leave them out, and give a token in RXRAFT_TOKEN");
  const path = url.pathname.replace(/\/+$/, "");
  if (url.port === "0") throw portZeroError(text);
  return url.protocol === "http:" && path === "" ? `${url.hostname}:${url.port || 80}` : url.origin + path;
}

/** Turns an HTTP address into a URL without a trailing slash. `scheme` is used if the address has no scheme. */
export function endpointUrl(endpoint: string, scheme: "http" | "https" = "http"): string {
  return (endpoint.includes("://") ? endpoint : `${scheme}://${endpoint}`).replace(/\/$/, "");
}

/** A node of a new cluster. */
export interface Peer {
  /** The Raft address, as `host:port`. */
  readonly address: string;
  /** The HTTP address, as `host:port` or a URL; null when it is not given. */
  readonly http: string | null;
}

/** Parses a list of nodes, such as `a=host:port/http-port,b=host:port/http-host:http-port/path,c=host:port`. */
export function parsePeers(text: string): Record<string, Peer> {
  const peers: Record<string, Peer> = {};
  for (const part of text.split(",")) {
    if (part.trim() === "") throw new Error(text.includes(",") ? "the list has a comma too many" : "the list is empty");
    if (!part.includes("=") && part.includes(":"))
      throw new Error(`${JSON.stringify(part)} has no id; write id=host:port`);
    // A path would swallow the other nodes, and the first would bootstrap a cluster of its own.
    if (/=.*=.*:\d/s.test(part)) throw new Error("a comma is missing; separate the nodes with commas");
    const [, name = "", raft = "", http] = /^([^=]*)=?([^/]*)(?:\/(.*))?$/s.exec(part.trim()) ?? [];
    const id = parseId(name);
    if (Object.hasOwn(peers, id)) throw new Error(`the node ${id} is given twice`);
    if (raft === "") throw new Error(`${JSON.stringify(part)} has no address; write ${id}=host:port`);
    const address = parseKnownAddress(raft);
    peers[id] = { address, http: http === undefined ? null : parsePeerEndpoint(http, address) };
  }
  return peers;
}

/** Parses a URL, or `port` or `host:port` with an optional path. The default host is that of the Raft address. */
export function parsePeerEndpoint(text: string, raftAddress: string): string {
  const complete = /^\d+(\/|$)/.test(text) ? raftAddress.replace(/\d+$/, "") + text : text;
  const [, address, path] = /^([^/]*:\d+)(\/.*)$/.exec(complete) ?? [];
  return parseEndpoint(address === undefined ? complete : `http://${parseKnownAddress(address)}${path}`);
}

/** Parses the id of a node or a cluster. */
export function parseId(text: string): string {
  if (isValidId(text)) return text;
  throw new Error(
    `${JSON.stringify(text)} is not an id; use 1 to 64 letters, digits, dots, underscores or hyphens, and begin with a letter or digit`,
  );
}

/**
 * Converts `peers` to the `nodes` field of a cluster configuration. HTTP addresses go into the metadata, where clients
 * find them.
 */
export function nodesOf(peers: Readonly<Record<string, Peer>>): Record<string, NodeInfo> {
  const infoOf = ({ address, http }: Peer): NodeInfo =>
    http === null ? { address } : { address, metadata: { [HTTP_LABEL]: http } };
  return Object.fromEntries(Object.entries(peers).map(([id, peer]) => [id, infoOf(peer)]));
}
