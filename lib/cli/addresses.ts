import { hostFault } from "../node/transport/tcp/addresses.js";
import { isHostPattern } from "../ops/http/access.js";

// Addresses, ids and numbers in command-line arguments. Each parser throws an `Error` whose message the user sees.

export type { Address } from "../base/address.js";
export * from "../base/address-text.js";

/** Returns a parsed address or URL, unless it is `host:port` with a wrong host. Not for one that may be stored. */
export function checkedHost(address: string): string {
  const fault = hostFault(address);
  if (fault === null) return address;
  throw new Error(`${JSON.stringify(address)} is not an address: ${fault}`);
}

/** Parses a list of host names, such as `kv.example.com,*.internal`. */
export function parseHosts(text: string): string[] {
  const names = text.split(",").map((name) => name.trim());
  const wrong = names.find((name) => !isHostPattern(name));
  if (wrong === undefined) return names;
  throw new Error(`${JSON.stringify(wrong)} is not a host name; write it without scheme and port`);
}

export function parseInteger(text: string, min: number, max: number): number {
  const value = /^\d{1,16}$/.test(text) ? Number(text) : NaN;
  if (!(value >= min && value <= max))
    throw new Error(`${JSON.stringify(text)} is not an integer from ${min} to ${max}`);
  return value;
}
