import { url } from "node:inspector";
import { join } from "node:path";
import { Worker } from "node:worker_threads";
import type { Circus } from "@jest/types";

/**
 * Names a test that hangs, and ends it. Jest's own timeout can't interrupt an endless loop or a blocking call, and Jest
 * reports it only at the end of the file. So another thread keeps the time.
 */
export class Watchdog {
  readonly #thread = new Worker(join(__dirname, "watchdog-thread.js"), { execArgv: [] });
  /** The running tests, with the ids of their timers. Whatever runs between tests has the id 0. */
  readonly #running = new Map<Circus.TestEntry, number>();
  #lastId = 0;

  constructor() {
    this.#thread.unref();
  }

  /** A test shares its limit with its `beforeEach` and `afterEach`. */
  note(file: string, event: Circus.Event, defaultMs: number): void {
    if (event.name === "test_started") {
      this.rest();
      this.#running.set(event.test, (this.#lastId += 1));
      this.#watch(this.#lastId, `The test "${event.test.name}" in ${file}`, event.test.timeout ?? defaultMs);
    } else if (event.name === "test_done") {
      this.#thread.postMessage({ id: this.#running.get(event.test) });
      this.#running.delete(event.test);
    }
    if (this.#running.size > 0) return;
    if (event.name === "hook_start")
      this.#watch(0, `A hook ${event.hook.type} in ${file}`, event.hook.timeout ?? defaultMs);
    else if (["setup", "hook_success", "test_done"].includes(event.name)) this.#watch(0, `The file ${file}`, defaultMs);
  }

  rest(): void {
    this.#thread.postMessage({ id: 0 });
  }

  #watch(id: number, name: string, limitMs: number): void {
    const isDebugged = url() !== undefined;
    if (!isDebugged) this.#thread.postMessage({ id, name, limitMs });
  }
}
