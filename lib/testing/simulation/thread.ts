import { PendingCall } from "../../base/call.js";
import type { Clock } from "../../base/ports.js";
import { Queue } from "../../core/queue.js";
import { type NodeOptions, resolveOptions } from "../../node/engine/options.js";
import type { TurnObserver } from "../../node/engine/turn-loop.js";
import { SharedCells } from "../../node/isolate/shared-cells.js";
import type { FramePort } from "../../node/isolate/channel.js";
import type { BacklogBounds } from "../../node/isolate/messages.js";
import { createThreadedNode, type NodeThread } from "../../node/isolate/thread-backend.js";
import { WorkerNode } from "../../node/isolate/worker-node.js";
import { must } from "../invariants.js";
import type { Process } from "./process.js";
import type { SimulatedNode } from "./run.js";

/**
 * The application's thread of a simulated process whose node has a thread of its own. Both threads share the process's
 * clock, pauses and death. Only this one can be busy.
 *
 * Virtual time can't pass inside a callback. So work that takes time moves this thread's clock ahead, and the thread
 * runs nothing more until the process's clock has caught up.
 */
export class ApplicationThread implements Clock {
  /** The time that listeners have taken so far. */
  listeningMs = 0;
  readonly #waiting = new Queue<() => void>();
  #busySince = -Infinity;
  #busyUntil = -Infinity;
  #isWakeUpPlanned = false;

  constructor(private readonly process: Process) {}

  /** How long the thread will still be busy. */
  get busyMs(): number {
    return Math.max(0, this.#busyUntil - this.process.now());
  }

  /** True unless the thread is busy, or has callbacks to catch up on. */
  get isFree(): boolean {
    return this.busyMs === 0 && this.#waiting.length === 0;
  }

  /** For how long the thread has been busy without a break. */
  get blockedMs(): number {
    return this.busyMs === 0 ? 0 : this.process.now() - this.#busySince;
  }

  /** Blocks the thread for `ms`. */
  work(ms: number): void {
    if (this.busyMs === 0) this.#busySince = this.now();
    this.#busyUntil = this.now() + ms;
  }

  /** Like `work`, for the time that a listener takes. */
  listen(ms: number): void {
    this.listeningMs += ms;
    this.work(ms);
  }

  /** Runs the callback now, or once the thread has caught up. */
  run(callback: () => void): void {
    if (this.isFree) return callback();
    this.#waiting.push(callback);
    this.#planWakeUp();
  }

  now(): number {
    return Math.max(this.process.now(), this.#busyUntil);
  }

  wallTime(): number {
    return this.process.wallTime() + this.busyMs;
  }

  schedule(delayMs: number, callback: () => void): () => void {
    let isCancelled = false;
    const fire = (): void => {
      if (!isCancelled) callback();
    };
    const cancel = this.process.schedule(this.busyMs + delayMs, () => this.run(fire));
    return () => {
      isCancelled = true;
      cancel();
    };
  }

  /** What has arrived while the thread was busy runs first, as I/O does before `setImmediate`. */
  yield(callback: () => void): void {
    if (this.busyMs > 0) this.schedule(0, callback);
    else this.process.yield(() => this.run(callback));
  }

  /** Each waiting callback is a task of its own, so that promises settle in between. */
  #planWakeUp(): void {
    if (this.#isWakeUpPlanned || this.#waiting.length === 0) return;
    const wakeUp = (): void => {
      if (this.busyMs === 0) this.#waiting.shift()?.();
      this.#isWakeUpPlanned = false;
      this.#planWakeUp();
    };
    this.#isWakeUpPlanned = true;
    if (this.busyMs > 0) this.process.schedule(this.busyMs, wakeUp);
    else this.process.yield(wakeUp);
  }
}

/** The longest time that listeners may keep a message of the node's thread waiting: two rounds of `FairPace`, and more. */
const MAX_LISTENING_MS = 1_000;

export interface ThreadSettings {
  readonly application: ApplicationThread;
  readonly process: Process;
  readonly bounds: BacklogBounds;
  /** Returns the time that the next message takes from one thread to the other. */
  readonly delayMs: () => number;
  /** Makes the node's thread believe that nobody listens, so that the invariants see merged events. */
  readonly mergesEvents: boolean;
  /** Runs a check, and fails the simulation if it throws. */
  readonly guard: (check: () => void) => void;
}

/** Creates the node that users get by default, with ports in memory in place of a worker thread. */
export function createSimulatedThreadNode(
  options: NodeOptions<unknown, unknown, unknown, unknown>,
  { application, process, bounds, delayMs, mergesEvents, guard }: ThreadSettings,
): SimulatedNode {
  const resolved = resolveOptions(options);
  const { storage, transport, peers } = options;

  const toApplication = (deliver: () => void): (() => void) => {
    const before = application.listeningMs;
    return () =>
      application.run(() => {
        const waitedMs = application.listeningMs - before;
        guard(() =>
          must(
            waitedMs <= MAX_LISTENING_MS,
            "answers and commands overtake slow listeners",
            () =>
              `a message for the application of ${options.id} has waited for ${waitedMs.toFixed(0)} ms of listening`,
          ),
        );
        deliver();
      });
  };

  const spawn = (memory: SharedArrayBuffer): NodeThread => {
    const [here, there] = [new MemoryPort(), new MemoryPort()];
    here.send = inOrder(process, delayMs, (frame) => () => there.receive(frame));
    there.send = inOrder(process, delayMs, (frame) => toApplication(() => here.receive(frame)));
    const sharedCells = new SharedCells(memory);
    const turnObserver: TurnObserver = (turn) => {
      if (mergesEvents) sharedCells.isHeard = false;
      options.turnObserver?.(turn);
    };
    new WorkerNode(
      there,
      { resolved, peers, bounds, memory },
      { clock: process, storage, transport, turnObserver },
    ).start();
    const exit = new PendingCall<null>(0, Infinity);
    return {
      port: here,
      exited: exit.promise,
      terminate: () => application.yield(() => exit.resolve(null)),
    };
  };
  return createThreadedNode(options, { resolved, clock: application, spawn, threadTime: () => process.now() });
}

class MemoryPort implements FramePort {
  send: (frame: ArrayBuffer) => void = () => undefined;
  receive: (frame: ArrayBuffer) => void = () => undefined;

  postMessage(frame: ArrayBuffer): void {
    this.send(frame);
  }

  on(_event: "message", listener: (frame: ArrayBuffer) => void): void {
    this.receive = listener;
  }
}

/** Returns a function that sends a frame. Frames take random times, but keep their order. */
function inOrder(
  process: Process,
  delayMs: () => number,
  arrivalOf: (frame: ArrayBuffer) => () => void,
): (frame: ArrayBuffer) => void {
  const arrivals = new Queue<() => void>();
  const arrive = (): void => arrivals.shift()?.();
  return (frame) => {
    arrivals.push(arrivalOf(frame));
    const ms = delayMs();
    if (ms === 0) process.yield(arrive);
    else process.schedule(ms, arrive);
  };
}
