import { ConfigError } from "../../base/errors.js";

/**
 * Returns the option `versionOf` with a check of each result; null without the option. A command above this node's own
 * `version` would stop the node itself.
 * @throws {ConfigError} if `versionOf` is no function.
 */
export function commandVersions<C>(
  version: number,
  versionOf: ((command: C) => number) | undefined,
): ((command: C) => number) | null {
  if (versionOf === undefined) return null;
  if (typeof versionOf !== "function")
    throw new ConfigError([{ option: "versionOf", value: versionOf, allowed: "a function that returns a version" }]);
  return (command) => {
    const needed = versionOf(command);
    if (Number.isInteger(needed) && needed >= 0 && needed <= version) return needed;
    const allowed = `a whole number from 0 to this node's \`version\`, ${version}`;
    throw new ConfigError([{ option: "the result of versionOf", value: needed, allowed }]);
  };
}
