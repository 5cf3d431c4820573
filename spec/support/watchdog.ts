import { join } from "node:path";
import { Worker } from "node:worker_threads";

/**
 * Names a test that hangs, and ends it. Jest's own timeout can't interrupt an endless loop or a blocking call, and Jest
 * reports it only at the end of the file. So another thread keeps the time.
 */
export class Watchdog {
  readonly #thread = new Worker(join(__dirname, "watchdog-thread.js"), { execArgv: [] });

  constructor() {
    this.#thread.unref();
  }

  /** Replaces whatever was watched before. */
  watch(name: string, limitMs: number): void {
    this.#thread.postMessage({ name, limitMs });
  }

  rest(): void {
    this.#thread.postMessage(null);
  }
}
