import { existsSync, readdirSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { ConfigError, messageOf } from "../../base/errors.js";
import { printWarning, type Warn } from "../../base/warning.js";

/**
 * Checks a path that a user has given, and returns the path to open. A second call with the result changes nothing.
 *
 * A leading `~` means the home directory, because no shell expands it in a program, a unit file or `--data=~/raft`. If
 * the path exists in a folder that is really named `~`, that one wins: a node must not start empty beside its data.
 * @throws {ConfigError} that names `option`, if `given` is no path, or if a shell should have expanded it and nothing is there.
 */
export function userPath(option: string, given: unknown, warn: Warn = printWarning): string {
  const path = textOf(option, given);
  const isInHome = (process.platform === "win32" ? /^~([/\\]|$)/ : /^~(\/|$)/).test(path);
  if (isInHome && !existsSync(path)) return join(home(option, path), path.slice(1));
  if (!isInHome && !UNEXPANDED.test(path)) return path;
  if (!isInHome && (!existsSync(path) || (statSync(path).isDirectory() && readdirSync(path).length === 0))) {
    const allowed = `a full path, because no shell has expanded this one. If you mean ${resolve(path)}, begin it with ./`;
    throw new ConfigError([{ option, value: path, allowed }]);
  }
  const advice = isInHome ? "move it to the home directory" : "write the full path";
  warn(
    "RXRAFT_LITERAL_PATH",
    `${option} ${JSON.stringify(path)} is taken literally, as ${resolve(path)}; ${advice}, or begin the path with ./ to keep it there`,
  );
  return `./${path}`;
}

/** The beginnings that only a shell or a browser would understand: `~alice/`, `$HOME`, `%APPDATA%` and `file://`. */
const UNEXPANDED = /^(~[\w.-]+\/|\$[\w{]|%\w+%|file:\/\/)/;

function textOf(option: string, given: unknown): string {
  const isFileUrl = (given as Partial<URL> | null | undefined)?.protocol === "file:";
  const path = isFileUrl ? fileURLToPath(given as URL) : Buffer.isBuffer(given) ? given.toString() : given;
  if (typeof path === "string" && path !== "" && !path.includes("\0")) return path;
  throw new ConfigError([{ option, value: given, allowed: "a path" }]);
}

function home(option: string, path: string): string {
  try {
    return homedir();
  } catch (error) {
    const allowed = `a path without ~, because this user has no home directory (${messageOf(error)})`;
    throw new ConfigError([{ option, value: path, allowed }]);
  }
}
