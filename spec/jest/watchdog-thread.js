// The thread of watchdog.ts. A message replaces the timer of its id. One without a limit only ends that timer.
import { spawnSync } from "node:child_process";
import { writeSync } from "node:fs";
import { parentPort } from "node:worker_threads";

/** After its limit, a test has this much of the limit again, in which Jest fails it and its hooks clean up. */
const GRACE = 0.2;

/** @type {Map<number, NodeJS.Timeout>} */
const timers = new Map();

parentPort.on("message", (/** @type {{ id: number, name?: string, limitMs?: number }} */ { id, name, limitMs }) => {
  clearTimeout(timers.get(id));
  timers.delete(id);
  const onLimit = () => {
    // `process.stderr` would wait for the blocked thread.
    writeSync(2, `\n${name} has not ended within ${limitMs / 1000} s.\n`);
    timers.set(id, setTimeout(killAll, GRACE * limitMs));
  };
  if (limitMs !== undefined) timers.set(id, setTimeout(onLimit, limitMs));
});

/** No hook will stop the processes that the test has started. */
function killAll() {
  spawnSync("kill", ["-KILL", ...descendantsOf(String(process.pid))]);
  process.kill(process.pid, "SIGKILL");
}

/**
 * @param {string} pid
 * @returns {string[]} none on a system without `pgrep`.
 */
function descendantsOf(pid) {
  const children = spawnSync("pgrep", ["-P", pid], { encoding: "utf8" }).stdout?.match(/\d+/g) ?? [];
  return children.flatMap((child) => [child, ...descendantsOf(child)]);
}
