import type { ConfigProblem } from "./errors.js";

/** The one grammar of socket addresses, for the library, the command line and HTTP. */

export interface Address {
  readonly host: string;
  readonly port: number;
}

/** The engine gets these from a transport with sockets, so that a bundle without one does not carry them. */
export const SOCKET_ADDRESSES = { parseAddress, addressFault, isSameAddress, addressProblems } as const;
export type SocketAddresses = typeof SOCKET_ADDRESSES;

/** Splits `host:port` or `[ipv6]:port`. Returns null if the text has neither form or the port is too high. */
export function parseAddress(text: string): Address | null {
  const match = /^(?:\[([0-9A-Fa-f:.]+(?:%\w+)?)\]|([^:\s[\]]+)):(\d{1,5})$/.exec(text);
  const host = match?.[1] ?? match?.[2];
  const port = Number(match?.[3]);
  return host === undefined || port > 65_535 ? null : { host, port };
}

/** The inverse of `parseAddress`. */
export function formatAddress(host: string, port: number): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Says why nobody can connect to `text`; null if it is a well-formed address. */
export function addressFault(text: string, { allowsAnyPort = false, allowsAnyHost = false } = {}): string | null {
  const address = parseAddress(text);
  if (address === null) return shapeFault(text);
  if (address.port === 0 && !allowsAnyPort) return "write the port at which the node listens, not 0";
  return allowsAnyHost || isHost(address.host) ? null : "the host is neither a name nor an IP address";
}

function shapeFault(text: string): string {
  if (text.includes("://")) return "nodes use plain TCP, so leave out the scheme";
  if (/\s/.test(text)) return "leave out the spaces and line breaks";
  if (/^[\da-f]*:[\da-f]*:/i.test(text)) return "put an IPv6 address in brackets";
  if (/^:\d+$/.test(text)) return "the host is missing";
  return /:\d+$/.test(text) ? "write one host, and a port from 1 to 65535" : "each node needs a TCP port";
}

function isHost(host: string): boolean {
  if (host.includes(":")) return URL.canParse(`http://[${host.replace(/%.*/, "")}]`);
  if (/^[\d.]+$/.test(host)) return URL.canParse(`http://${host}`);
  return /^[\p{L}\p{M}\p{N}._-]{1,254}$/u.test(host);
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

/** Returns a problem for each address that is malformed or used twice. `option` names the table of the addresses. */
export function addressProblems(
  option: string,
  addresses: readonly (readonly [id: string, address: string])[],
  rules?: Parameters<typeof addressFault>[1],
): ConfigProblem[] {
  return addresses.flatMap(([id, value], at) => {
    const problem = (allowed: string): ConfigProblem[] => [{ option: `${option}.${id}`, value, allowed }];
    const fault = addressFault(value, rules);
    if (fault !== null) return problem(`host:port or [ipv6]:port, such as "127.0.0.1:7101"; ${fault}`);
    const owner = addresses.slice(0, at).find(([, other]) => isSameAddress(value, other))?.[0];
    return owner === undefined
      ? []
      : problem(`an address of its own; ${owner} has the same address, so choose another port`);
  });
}
