import { promises } from "node:fs";

/** Watches one test file for warnings that no test has expected, and for file handles that nobody closes. */
export class Leftovers {
  /** The name of the test that runs, or has run last. */
  test = "(before the first test)";
  readonly #warnings: string[] = [];
  /** Holding the handles keeps them from the garbage collector, which would report a leak in some later file. */
  readonly #handles = new Map<promises.FileHandle, string>();
  readonly #open = promises.open;

  constructor(console: Console) {
    process.on("warning", this.#noteWarning);
    for (const method of ["warn", "error"] as const) {
      const print = console[method].bind(console);
      console[method] = (...args: unknown[]) => {
        this.#noteWarning(args[0]);
        print(...args);
      };
    }
    promises.open = async (path, ...options) => {
      const handle = await this.#open(path, ...options);
      this.#handles.set(handle, `the test "${this.test}" has left ${String(path)} open; close it`);
      return handle;
    };
  }

  problems(): string[] {
    return [...this.#warnings, ...[...this.#handles].flatMap(([{ fd }, problem]) => (fd === -1 ? [] : [problem]))];
  }

  async dispose(): Promise<void> {
    process.off("warning", this.#noteWarning);
    promises.open = this.#open;
    for (const handle of this.#handles.keys()) if (handle.fd !== -1) await handle.close();
  }

  readonly #noteWarning = (warning: unknown): void => {
    this.#warnings.push(
      `the test "${this.test}" has printed "${String(warning)}"; remove the cause, or see spec/support/warnings.ts`,
    );
  };
}
