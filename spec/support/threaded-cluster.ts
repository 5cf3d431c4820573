import type { Clock, Transport } from "../../lib/base/ports.js";
import { msgpackCodec } from "../../lib/base/codec/index.js";
import type { RaftEvent } from "../../lib/core/events.js";
import { Queue } from "../../lib/core/queue.js";
import { type NodeOptions, resolveOptions } from "../../lib/node/engine/options.js";
import type { FramePort } from "../../lib/node/isolate/channel.js";
import { type BacklogBounds, backlogBounds } from "../../lib/node/isolate/messages.js";
import { createThreadedNode, type NodeThread } from "../../lib/node/isolate/thread-backend.js";
import { WorkerNode } from "../../lib/node/isolate/worker-node.js";
import { createNode } from "../../lib/node/node.js";
import type { RaftNode } from "../../lib/node/raft-node.js";
import { MemoryStorage } from "../../lib/node/storage/memory.js";
import { settled, VirtualClock } from "../../lib/testing/virtual-clock.js";
import { MemoryNetwork } from "../../lib/node/transport/memory.js";
import { ListMachine } from "./list-machine.js";
import { outcomeOf } from "./memory-cluster.js";

/** A thread in virtual time. Its timers and messages wait while it is busy or frozen, and then run in order. */
export class VirtualThread implements Clock {
  /** The bytes of all frames that were sent to this thread. */
  receivedBytes = 0;
  receivedFrames = 0;
  private readonly ready = new Queue<() => void>();
  private listener: (frame: ArrayBuffer) => void = () => undefined;
  private busyUntil = 0;
  private isFrozen = false;
  private isPlanned = false;

  constructor(private readonly clock: VirtualClock) {}

  /** Stands for synchronous work of this length. The thread's own time jumps at once; other threads catch up later. */
  block(ms: number): void {
    this.busyUntil = this.now() + ms;
  }

  freeze(): void {
    this.isFrozen = true;
  }

  thaw(): void {
    this.isFrozen = false;
    this.plan();
  }

  now(): number {
    return Math.max(this.clock.now(), this.busyUntil);
  }

  wallTime(): number {
    return this.clock.wallTime() + this.now() - this.clock.now();
  }

  schedule(delayMs: number, callback: () => void): () => void {
    let isCancelled = false;
    const cancel = this.clock.schedule(this.now() + delayMs - this.clock.now(), () =>
      this.yield(() => isCancelled || callback()),
    );
    return () => {
      isCancelled = true;
      cancel();
    };
  }

  yield(callback: () => void): void {
    this.ready.push(callback);
    this.plan();
  }

  portTo(other: VirtualThread): FramePort {
    return {
      on: (_event, listener) => (this.listener = listener),
      postMessage: (frame) => {
        other.receivedBytes += frame.byteLength;
        other.receivedFrames += 1;
        this.clock.schedule(this.now() - this.clock.now(), () => other.yield(() => other.listener(frame)));
      },
    };
  }

  private plan(): void {
    if (this.isPlanned || this.isFrozen || this.ready.length === 0) return;
    this.isPlanned = true;
    this.clock.schedule(this.busyUntil - this.clock.now(), () => {
      this.isPlanned = false;
      if (!this.isFrozen && this.busyUntil <= this.clock.now()) this.ready.shift()?.();
      this.plan();
    });
  }
}

export interface Member<C = string, R = number> {
  readonly node: RaftNode<C, R, string, string[]>;
  readonly application: VirtualThread;
  /** The thread of the engine. Without `isolate`, that is the application's thread. */
  readonly worker: VirtualThread;
  isTerminated: boolean;
}

export interface ThreadedOptions<C, R> {
  /** Default: a, b and c. */
  readonly ids?: readonly string[];
  /** Default true. */
  readonly isolate?: boolean;
  readonly bounds?: Partial<BacklogBounds>;
  readonly settings?: (id: string, clock: Clock) => Partial<NodeOptions<C, R, string, string[]>>;
}

/** Nodes with the thread backend, in memory and in virtual time. Nothing listens to their events unless a test does. */
export class ThreadedCluster<C = string, R = number> {
  readonly clock = new VirtualClock();
  readonly network = new MemoryNetwork({ clock: this.clock });
  readonly transports = new Map<string, Transport>();
  readonly members: readonly Member<C, R>[];

  constructor(private readonly options: ThreadedOptions<C, R> = {}) {
    const { ids = ["a", "b", "c"] } = options;
    const peers = Object.fromEntries(ids.map((id) => [id, `${id}:1`]));
    this.members = ids.map((id) => this.create(id, peers));
  }

  /** Starts all nodes, and returns the leader first. */
  async start(): Promise<readonly [Member<C, R>, Member<C, R>, Member<C, R>]> {
    await this.result(Promise.all(this.members.map(({ node }) => node.start())));
    await this.until(() => this.members.some(holdsLease));
    await this.clock.advance(200);
    const sorted = [...this.members].sort((one, other) => Number(holdsLease(other)) - Number(holdsLease(one)));
    return sorted as [Member<C, R>, Member<C, R>, Member<C, R>];
  }

  /** Moves the time until the condition holds, and no further. */
  async until(isSo: () => boolean, withinMs = 60_000): Promise<void> {
    const deadline = this.clock.now() + withinMs;
    await settled();
    while (!isSo()) {
      if (this.clock.nextAt > deadline) throw new Error(`not within ${withinMs} ms: ${String(isSo)}`);
      this.clock.runNext();
      await settled();
    }
  }

  /** Moves the time until the promise has settled. */
  async result<T>(promise: Promise<T>, withinMs?: number): Promise<T> {
    const outcome = outcomeOf(promise);
    await this.until(() => outcome.state !== "pending", withinMs);
    return promise;
  }

  private create(id: string, peers: Readonly<Record<string, string>>): Member<C, R> {
    const { isolate = true, settings } = this.options;
    const application = new VirtualThread(this.clock);
    const worker = isolate ? new VirtualThread(this.clock) : application;
    const adapters = { storage: new MemoryStorage(), transport: this.network.transport(), clock: worker };
    this.transports.set(id, adapters.transport);
    const options = {
      id,
      peers,
      seed: id.charCodeAt(0),
      stateMachine: new ListMachine() as never,
      commandCodec: msgpackCodec<C>(),
      onUnhandledError: (error: unknown) => void Promise.reject(error as Error), // fails the test
      ...adapters,
      ...settings?.(id, worker),
    };
    if (!isolate) return { node: createNode(options), application, worker, isTerminated: false };

    const onTerminated = (): void => void (member.isTerminated = true);
    const node = nodeInThreads(options, { application, worker, bounds: this.options.bounds, onTerminated });
    const member: Member<C, R> = { node, application, worker, isTerminated: false };
    return member;
  }
}

interface Threads {
  readonly application: VirtualThread;
  readonly worker: VirtualThread;
  readonly bounds?: Partial<BacklogBounds> | undefined;
  /** True for a node of `openRaftNode`, and false for that of a store. */
  readonly hasPlainMachine?: boolean;
  readonly onTerminated?: () => void;
}

/** Creates a node with the thread backend. Storage and transport belong to the worker. */
export function nodeInThreads<C, R, Q, A>(options: NodeOptions<C, R, Q, A>, threads: Threads): RaftNode<C, R, Q, A> {
  const { application, worker, hasPlainMachine = false } = threads;
  const { peers, storage, transport } = options;
  const resolved = resolveOptions(options);
  const bounds = { ...backlogBounds(resolved.limits), ...threads.bounds };
  const spawn = (memory: SharedArrayBuffer): NodeThread => {
    const setup = { resolved, peers, bounds, memory, hasPlainMachine };
    worker.yield(() =>
      new WorkerNode(worker.portTo(application), setup, { storage, transport, clock: worker }).start(),
    );
    let exit: (error: null) => void;
    return {
      port: application.portTo(worker),
      exited: new Promise((resolve) => (exit = resolve)),
      terminate() {
        threads.onTerminated?.();
        // Like a real thread that hangs in a system call, a frozen one exits only when it runs again.
        worker.yield(() => (worker.freeze(), exit(null)));
      },
    };
  };
  return createThreadedNode(options, { resolved, clock: application, spawn });
}

export function holdsLease({ node }: { readonly node: Pick<Member["node"], "metrics"> }): boolean {
  return node.metrics.value.leadership?.leaseValid === true;
}

/** Collects a node's events from now on. Each event keeps the application busy for `costMs()`. */
export function listen<C, R>({ node, application }: Member<C, R>, costMs = (): number => 0): RaftEvent[] {
  const events: RaftEvent[] = [];
  node.events.subscribe({
    next: (event) => {
      events.push(event);
      application.block(costMs());
    },
    error: () => undefined, // `FatalErrorRaised` is among the events
  });
  return events;
}
