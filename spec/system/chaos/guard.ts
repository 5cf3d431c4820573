import { type ChildProcess, spawn } from "node:child_process";

/**
 * The program of the guard's process. Its input adds a process (`+pid`) or a mount (`+/path`), or removes it (`-pid`,
 * `-/path`). The input also ends if the chaos run is killed. The program then kills the remaining processes and
 * unmounts the remaining mounts. This is necessary because a process that SIGSTOP has paused can't notice that its
 * parent has ended, and because a mount outlives all processes.
 */
const PROGRAM = `
const { spawnSync } = require('node:child_process');
const watched = new Set();
let rest = '';
process.stdin.setEncoding('utf8');
process.stdin.on('data', (text) => {
  const lines = (rest + text).split('\\n');
  rest = lines.pop();
  for (const line of lines) line[0] === '+' ? watched.add(line.slice(1)) : watched.delete(line.slice(1));
});
process.stdin.on('end', () => {
  const isPath = (name) => name[0] === '/';
  for (const name of watched) if (!isPath(name)) try { process.kill(+name, 'SIGKILL'); } catch {}
  for (const name of watched) if (isPath(name)) spawnSync('umount', ['-l', name]);
});
`;

/** Makes sure that no process and no mount outlives this process. */
export class Guard {
  readonly #child: ChildProcess;

  constructor() {
    // Detached, so that Ctrl-C at the terminal does not end it.
    this.#child = spawn(process.execPath, ["-e", PROGRAM], { stdio: ["pipe", "ignore", "ignore"], detached: true });
    this.#child.unref();
    this.#child.stdin?.on("error", () => undefined); // writing fails if the guard's process was killed
  }

  /** @param what the id of a process, or the absolute path of a mount. */
  watch(what: number | string): void {
    this.#child.stdin?.write(`+${what}\n`);
  }

  forget(what: number | string): void {
    this.#child.stdin?.write(`-${what}\n`);
  }

  /** Kills and unmounts everything that is still watched, and ends. */
  async close(): Promise<void> {
    const exited = new Promise((resolve) => this.#child.once("exit", resolve));
    this.#child.ref();
    this.#child.stdin?.end();
    if (this.#child.exitCode === null && this.#child.signalCode === null) await exited;
  }
}
