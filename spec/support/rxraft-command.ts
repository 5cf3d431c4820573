import { spawn, type ChildProcess } from "node:child_process";
import { dirname, join } from "node:path";
import { sharedBuild } from "./built-once.js";
import { installBundledRxjs } from "./transpile.js";

/** Runs the built `rxraft` command in child processes. It has few files, so it starts sooner than its sources. */
export class RxraftCommand {
  readonly script = join(sharedBuild(), "cli/main.js");
  readonly #running = new Set<RunningCommand>();

  constructor() {
    installBundledRxjs(dirname(sharedBuild()));
  }

  run(...args: string[]): RunningCommand {
    const running = new RunningCommand(
      spawn(process.execPath, [this.script, ...args], {
        stdio: ["ignore", "pipe", "pipe"],
        env: { ...process.env, NO_COLOR: "1" },
      }),
    );
    this.#running.add(running);
    return running;
  }

  dispose(): void {
    for (const { child } of this.#running) child.kill("SIGKILL");
  }
}

export class RunningCommand {
  output = "";
  readonly ended: Promise<number | null>;
  #listeners: (() => void)[] = [];
  #isEnded = false;

  constructor(readonly child: ChildProcess) {
    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding("utf8").on("data", (text: string) => {
        this.output += text;
        this.#wake();
      });
    }
    this.ended = new Promise((done) =>
      child.once("close", (code) => {
        this.#isEnded = true;
        this.#wake();
        done(code);
      }),
    );
  }

  /** Resolves with the match once the output contains it. Rejects if the process ends first. */
  printed(pattern: RegExp): Promise<RegExpExecArray> {
    return new Promise((done, reject) => {
      const check = (): void => {
        const match = pattern.exec(this.output);
        if (match !== null) done(match);
        else if (this.#isEnded) reject(new Error(`ended without printing ${String(pattern)}:\n${this.output}`));
      };
      this.#listeners.push(check);
      check();
    });
  }

  #wake(): void {
    for (const listener of this.#listeners) listener();
  }
}
