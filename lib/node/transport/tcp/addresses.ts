/** The checks of a new address. One that a cluster has stored needs only the shape of an address. */
import { isIP } from "node:net";
import { HTTP_LABEL } from "../../../base/address-text.js";
import { isSameAddress, parseAddress, shapeFault, type SocketAddresses } from "../../../base/address.js";
import type { ConfigProblem } from "../../../base/errors.js";
import type { Configuration } from "../../../core/configuration.js";

/** Says why nobody can connect to `text`; null if it is a well-formed address. */
export function addressFault(text: string, { allowsAnyPort = false, allowsAnyHost = false } = {}): string | null {
  return shapeFault(text, { allowsAnyPort }) ?? (allowsAnyHost ? null : hostFault(text));
}

/** Says what is wrong with the host of `host:port`. Returns null for a text of another shape. */
export function hostFault(text: string): string | null {
  const host = parseAddress(text)?.host;
  if (host === undefined || isIP(host) !== 0) return null;
  const fault = "the host is neither a name nor an IP address";
  // The resolver would take it for an IP address, with rules of its own: 010 is 8, and 10.0.2 is 10.0.0.2.
  if (host.split(".").every((label) => /^(\d*|0x[\da-f]*)$/i.test(label)))
    return `${fault}; write four numbers from 0 to 255, without leading zeros`;
  return /^[\p{L}\p{M}\p{N}._-]{1,254}$/u.test(host) ? null : fault;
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

/** Returns a problem for each node whose HTTP address has a wrong host. */
export function httpProblems(option: string, nodes: Configuration["nodes"]): ConfigProblem[] {
  return Object.entries(nodes).flatMap(([id, { metadata }]) =>
    hostProblems(`the HTTP address of ${option}.${id}`, metadata?.[HTTP_LABEL] ?? ""),
  );
}

function hostProblems(option: string, value: string): ConfigProblem[] {
  const fault = hostFault(value);
  return fault === null ? [] : [{ option, value, allowed: `host:port or [ipv6]:port; ${fault}` }];
}

/** The checks that the engine gets from a transport that listens on `listen`. */
export function socketAddressesOf(listen: string): SocketAddresses {
  return { addressFault, firstStartProblems: (founders) => firstStartProblems(founders, listen) };
}

function firstStartProblems(founders: Configuration["nodes"], listen: string): ConfigProblem[] {
  const sockets = Object.entries(founders)
    .map(([id, { address }]) => [id, address] as const)
    .filter(([, address]) => parseAddress(address) !== null); // a lone node needs no address
  return [
    ...addressProblems("peers", sockets, { allowsAnyPort: true }),
    ...httpProblems("peers", founders),
    ...(sockets.some(([, address]) => address === listen) ? [] : hostProblems("listen", listen)),
  ];
}
