import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { constants } from "node:os";
import { systemClock } from "../base/ports.js";
import { pause } from "../base/waits.js";

const POLL_MS = 10;
const IS_WINDOWS = process.platform === "win32";

/**
 * The program of a process that ends the group if its parent dies, even of SIGKILL. Its input is the id of the group,
 * and ends at that moment. On Windows, the system ends the children of Node.js.
 */
const GUARD = `
let group = "";
process.stdin.on("data", (digits) => (group += digits)).on("end", () => {
  if (group === "") return;
  process.kill(-group, "SIGTERM");
  setTimeout(() => process.kill(-group, "SIGKILL"), Number(process.argv[1]));
});`;

/** A command and the processes that it starts. Node.js can give them a group of their own only as a new session. */
export class ProcessGroup {
  /** Resolves with the command's exit code, as a shell reports it. */
  readonly exited: Promise<number>;

  /**
   * Runs a command without a shell, on the streams of this process.
   * @param graceMs the time between SIGTERM and SIGKILL.
   * @throws {Error} of the system, if the command can't be started.
   */
  static async start(
    [file = "", ...args]: readonly string[],
    env: NodeJS.ProcessEnv,
    graceMs: number,
  ): Promise<ProcessGroup> {
    const guard = IS_WINDOWS ? null : spawnGuard(graceMs);
    if (guard !== null && guard.pid === undefined) throw (await once(guard, "error"))[0];
    const child = spawn(file, args, { env, stdio: "inherit", detached: !IS_WINDOWS });
    if (child.pid === undefined) {
      guard?.kill("SIGKILL");
      throw (await once(child, "error"))[0];
    }
    guard?.stdin?.on("error", () => undefined).write(String(child.pid)); // a dead guard is no reason to stop the command
    return new ProcessGroup(child, child.pid, guard, graceMs);
  }

  private constructor(
    child: ChildProcess,
    private readonly id: number,
    private readonly guard: ChildProcess | null,
    private readonly graceMs: number,
  ) {
    this.exited = new Promise((resolve) =>
      child.once("exit", (code, signal) => resolve(signal === null ? (code ?? 0) : exitCodeOf(signal))),
    );
  }

  /** Returns false if no process has got the signal. On Windows, the console tells its processes of Ctrl-C itself. */
  signal(signal: NodeJS.Signals | 0): boolean {
    if (IS_WINDOWS) return false;
    try {
      return process.kill(-this.id, signal);
    } catch (error) {
      if (["ESRCH", "EPERM"].includes((error as NodeJS.ErrnoException).code ?? "")) return false;
      throw error;
    }
  }

  /** Sends SIGTERM, and SIGKILL to the processes that outlive the grace period. */
  async end(): Promise<void> {
    if (IS_WINDOWS) await once(spawn("taskkill", ["/T", "/F", "/PID", String(this.id)], { stdio: "ignore" }), "exit");
    else if (this.signal("SIGTERM")) await this.killAt(AbortSignal.timeout(this.graceMs));
  }

  /** Waits for all processes to end, and kills those that are left when `deadline` aborts. */
  async killAt(deadline: AbortSignal): Promise<void> {
    while (!deadline.aborted && this.signal(0)) await pause(POLL_MS, systemClock, deadline);
    this.signal("SIGKILL");
  }

  /** From now on, the processes may outlive this one. */
  dismiss(): void {
    this.guard?.kill("SIGKILL");
  }
}

function spawnGuard(graceMs: number): ChildProcess {
  return spawn(process.execPath, ["-e", GUARD, String(graceMs)], {
    env: { ...process.env, NODE_OPTIONS: "" },
    stdio: ["pipe", "ignore", "ignore"],
    detached: true, // survives a signal to this process's group
  });
}

export function exitCodeOf(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal];
}
