import { EventEmitter } from "node:events";
import { runInThisContext } from "node:vm";
import threads from "node:worker_threads";
import type { Counts } from "./costs.js";
import { type EventLoop, HAND_OVER_MS } from "./event-loop.js";
import type { Script } from "./steps.js";

/** The first statement of lib/node/isolate/worker.ts. The bundle has the imported modules before it. */
const ENTRY_POINT = /^if \(\S*parentPort === null\)/m;

type Module = (require: (name: string) => unknown, exports: object) => (process: EventEmitter) => void;

/**
 * Runs the thread of each node in this thread. Other workers fail to start, so the storage falls back from its disk
 * threads to `node:fs/promises`.
 * @returns the script that the nodes run.
 */
export function replaceThreads(loop: EventLoop, counts: Counts, workerCode: string): Script {
  const senderTo =
    (receiver: EventEmitter) =>
    (message: unknown): void => {
      counts["thread messages"] += 1;
      loop.after(HAND_OVER_MS, () => receiver.emit("message", message));
    };

  class Worker extends EventEmitter {
    readonly postMessage: (message: unknown) => void;

    constructor(code: string, { workerData }: { workerData: unknown }) {
      super();
      if (code !== workerCode) throw new Error("only the thread of a node can start while costs are counted");
      const parentPort = Object.assign(new EventEmitter(), { postMessage: senderTo(this) });
      this.postMessage = senderTo(parentPort);
      loop.after(0, () => {
        Object.assign(threadsInside, { parentPort, workerData });
        start(new EventEmitter());
      });
    }

    terminate(): void {
      loop.after(0, () => this.emit("exit", 0));
    }
  }

  Object.assign(threads, { Worker });
  const threadsInside = { ...threads };
  const script = { url: "thread.js", source: asModule(workerCode) };
  const load = runInThisContext(script.source, { filename: script.url }) as Module;
  const start = load((name) => (name === "node:worker_threads" ? threadsInside : process.getBuiltinModule(name)), {});
  return script;
}

/**
 * The nodes share the imported modules, and only the entry point runs for each. It gets its own `process`, because it
 * takes over the listeners for warnings.
 */
function asModule(code: string): string {
  const at = code.search(ENTRY_POINT);
  if (at < 0)
    throw new Error("the node's thread begins differently; update ENTRY_POINT in spec/bench/counted/threads.ts");
  return `(function (require, exports) { ${code.slice(0, at)}return (process) => {${code.slice(at)}\n}})`;
}
