// The thread of watchdog.ts.
import { writeSync } from "node:fs";
import { parentPort } from "node:worker_threads";

/** After its limit, a test has this much of the limit again, in which Jest fails it and its hooks clean up. */
const GRACE = 0.2;

/** @type {NodeJS.Timeout | undefined} */
let timer;

parentPort.on("message", (/** @type {{ name: string, limitMs: number } | null} */ watched) => {
  clearTimeout(timer);
  if (watched === null) return;
  timer = setTimeout(() => {
    // `process.stderr` would wait for the blocked thread.
    writeSync(2, `\n${watched.name} has not ended within ${watched.limitMs / 1000} s.\n`);
    timer = setTimeout(() => process.kill(process.pid, "SIGKILL"), GRACE * watched.limitMs);
  }, watched.limitMs);
});
