import type { Configuration } from "../core/configuration.js";
import type { ConfigProblem } from "./errors.js";

/** The one grammar of socket addresses, for the library, the command line and HTTP. */

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** The engine gets these from a transport with sockets, because the checks of a new address need Node.js. */
export interface SocketAddresses {
  /** Says why a text can't be the new address of a member; null if it can. */
  readonly addressFault: (text: string) => string | null;
  /** What is wrong with the addresses of a new cluster, and with the one on which the transport listens. */
  readonly firstStartProblems: (founders: Configuration["nodes"]) => ConfigProblem[];
}

/** Splits `host:port` or `[ipv6]:port`. Returns null if the text has neither form or the port is too high. */
export function parseAddress(text: string): Address | null {
  const match = /^(?:\[([0-9A-Fa-f:.]+(?:%[\w.:-]+)?)\]|([^:\s[\]]+)):(\d{1,5})$/.exec(text);
  const host = match?.[1] ?? match?.[2];
  const port = Number(match?.[3]);
  return host === undefined || port > 65_535 ? null : { host, port };
}

/** The inverse of `parseAddress`. */
export function formatAddress(host: string, port: number): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Says why `text` is not `host:port` or `[ipv6]:port`; null if it is, whatever the host. */
export function shapeFault(text: string, { allowsAnyPort = false } = {}): string | null {
  const address = parseAddress(text);
  if (address !== null)
    return address.port === 0 && !allowsAnyPort ? "write the port at which the node listens, not 0" : null;
  if (text.includes("://")) return "nodes use plain TCP, so leave out the scheme";
  if (/\s/.test(text)) return "leave out the spaces and line breaks";
  if (/^[\da-f]*:[\da-f]*:/i.test(text)) return "put an IPv6 address in brackets";
  if (/^:\d+$/.test(text)) return "the host is missing";
  return /:\d+$/.test(text) ? "write one host, and a port from 1 to 65535" : "each node needs a TCP port";
}

/** True if two texts name the same socket, as far as that shows without a name server. */
export function isSameAddress(one: string, other: string): boolean {
  const [a, b] = [parseAddress(one), parseAddress(other)];
  const nameOf = ({ host }: Address): string => host.toLowerCase().replace(/^localhost$/, "127.0.0.1");
  return a !== null && b !== null && a.port !== 0 && a.port === b.port && nameOf(a) === nameOf(b);
}

/** True for an IP address on loopback, and for `localhost`. Where another name leads, only a name server knows. */
export function isLoopback(host: string): boolean {
  return /^(localhost|(::ffff:)?127\.[\d.]+|[0:]+:0*1)$/i.test(host);
}

/** True if a server can listen on the address, but no other machine can connect to it. */
export function isOnlyForListening(address: string): boolean {
  const { host, port } = parseAddress(address) ?? {};
  return port === 0 || host === "0.0.0.0" || host === "::";
}
