import { ConfigError } from "./errors.js";

/** The same as `engines` in package.json, about which npm only warns. */
const OLDEST_NODE = 26;

/** @throws {ConfigError} on a Node.js that is too old. */
export function requireNodeVersion(): void {
  const { process } = globalThis as { readonly process?: { readonly versions?: Partial<NodeJS.ProcessVersions> } };
  const { node, bun, deno } = process?.versions ?? {};
  // A browser has no version. Bun and Deno report that of the Node.js which they imitate.
  if (node === undefined || bun !== undefined || deno !== undefined || parseInt(node) >= OLDEST_NODE) return;
  const allowed = `${OLDEST_NODE} or later, which this release of rxraft needs; upgrade Node.js`;
  throw new ConfigError([{ option: "the version of Node.js", value: node, allowed }]);
}
