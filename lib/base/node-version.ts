import { ConfigError } from "./errors.js";

/** The same as `engines` in package.json, about which npm only warns. */
const OLDEST_NODE = 26;
export const NEEDED_NODE = `Node.js ${OLDEST_NODE} or later`;

/** @throws {ConfigError} on a Node.js that is too old. */
export function requireNodeVersion(): void {
  const version = outdatedNodeVersion();
  if (version === null) return;
  const allowed = `${NEEDED_NODE}, which rxraft needs; upgrade Node.js`;
  throw new ConfigError([{ option: "the version of Node.js", value: version, allowed }]);
}

/** The version of this Node.js if it is too old, and otherwise null. */
export function outdatedNodeVersion(): string | null {
  const { process } = globalThis as { readonly process?: { readonly versions?: Partial<NodeJS.ProcessVersions> } };
  const { node, bun, deno } = process?.versions ?? {};
  // A browser has no version. Bun and Deno report that of the Node.js which they imitate.
  if (node === undefined || bun !== undefined || deno !== undefined) return null;
  return parseInt(node) < OLDEST_NODE ? node : null;
}
