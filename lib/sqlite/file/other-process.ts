/** Long work on a file that stands still runs in another process. A thread can't do it: it would release the node's lock. */
import { execFile } from "node:child_process";
import { pathToFileURL } from "node:url";
import type { Driver } from "../base/driver.js";

/** The work on a file of this size blocks the thread no longer than the start of a process takes. */
export const SMALL_BYTES = 16 << 20;

/** `immutable` ignores the node's lock and its write-ahead log. */
const PRELUDE = `
  const [, driver, url, ...args] = process.argv;
  const open = () => new (require(driver))(url + "?immutable=1", { readonly: true });`;

/**
 * Resolves with the output of `script`, which has `open()` and `args`. Resolves with null if
 * it has failed: early versions of the driver take no URL, and a program may be forbidden to start processes.
 */
export function runOnFile(
  driver: Driver,
  file: string,
  script: string,
  args: readonly string[],
  signal?: AbortSignal,
): Promise<string | null> {
  if (!canStartNode()) return Promise.resolve(null);
  const env = { ...process.env, NODE_OPTIONS: "", ELECTRON_RUN_AS_NODE: "1", SQLITE_USE_URI: "1" };
  const all = ["-e", PRELUDE + script, driver.path, pathToFileURL(file).href, ...args];
  return new Promise<string | null>((resolve) => {
    execFile(process.execPath, all, { env, signal, windowsHide: true }, (error, stdout) =>
      resolve(error === null ? stdout : null),
    );
  }).catch(() => null);
}

/** In a single executable, `execPath` is the application, which would start once more. Bun and Deno make them too. */
function canStartNode(): boolean {
  if ("pkg" in process || "bun" in process.versions || "deno" in process.versions) return false;
  return !process.getBuiltinModule("node:sea").isSea();
}
