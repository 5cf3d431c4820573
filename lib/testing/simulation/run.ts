import { ProposalIndeterminateError, textOf } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { Term } from "../../core/entry.js";
import type { RaftNode } from "../../node/raft-node.js";
import type { Process } from "./process.js";
import type { SimulatedServer } from "./server.js";
import type { ApplicationThread } from "./thread.js";

export type SimulatedNode = RaftNode<unknown, unknown, unknown, unknown>;

/** One run of a server's node, from its start to its stop or crash. */
export class ServerRun {
  state: "starting" | "running" | "stopping" | "failed" = "starting";
  /** Every simulated node runs a dummy job through `whileLeader`. This field is set while the job is running. */
  job: { readonly term: Term; readonly startedAt: number } | null = null;
  /** When the last pause of the process ended, on the clock of the cluster. */
  resumedAt = -Infinity;
  /** Names of the calls that wait for an answer. */
  readonly #calls = new Set<{ readonly name: string }>();

  constructor(
    readonly server: SimulatedServer,
    readonly id: string,
    readonly process: Process,
    /** Null if the node runs in the application's thread. */
    readonly thread: ApplicationThread | null,
    readonly node: SimulatedNode,
  ) {}

  /** The clock of the application. */
  get clock(): Clock {
    return this.thread ?? this.process;
  }

  /** True during a pause of the process, and until its node has had time to notice. */
  get wasJustPaused(): boolean {
    const { clock, electionTimeoutMs } = this.server.cluster;
    return this.process.isPaused || clock.now() - this.resumedAt < electionTimeoutMs;
  }

  /** Calls back in the application's thread, as soon as that is free. */
  inApplication(callback: () => void): void {
    this.process.run(() => (this.thread === null ? callback() : this.thread.run(callback)));
  }

  /** Blocks the application for `ms`. Without a thread of its own, the node is blocked too. */
  block(ms: number): void {
    if (this.thread !== null) return this.thread.work(ms);
    this.server.pause();
    this.server.cluster.faults.later(ms, () => this.server.resume());
  }

  /**
   * Tracks a call to the node, and passes its outcome to `onDone` or `onError`. If the node crashes first, neither
   * callback runs. If the node stops normally without answering, the simulation fails.
   *
   * @param name the label for this call in `SimulationCounts.calls`.
   */
  follow<T>(name: string, answer: Promise<T>, onDone: (value: T) => void, onError: (error: unknown) => void): void {
    const { cluster } = this.server;
    const call = { name };
    this.#calls.add(call);
    answer.then(
      (value) => {
        if (!this.#calls.delete(call)) return;
        cluster.count("calls", `${name} done`);
        onDone(value);
      },
      (error: unknown) => {
        if (!this.#calls.delete(call)) return;
        cluster.count("calls", `${name}: ${errorName(error)}`);
        onError(error);
      },
    );
  }

  /** Call this when the node has crashed. Its callers never get an answer. */
  loseCalls(): void {
    for (const { name } of this.#calls) this.server.cluster.count("calls", `${name} lost with its node`);
    this.#calls.clear();
  }

  /** @throws {Error} when the node has stopped and left a call without an answer. */
  everyCallIsAnswered(): void {
    if (this.#calls.size === 0) return;
    const names = [...this.#calls].map(({ name }) => name);
    throw new Error(`${this.id} stopped and left calls without an answer: ${names.join(", ")}`);
  }
}

export function isOneOf(error: unknown, kinds: readonly (new (...args: never[]) => Error)[]): error is Error {
  return kinds.some((kind) => error instanceof kind);
}

export function errorName(error: unknown): string {
  if (error instanceof ProposalIndeterminateError) return `${error.name} (${error.reason})`;
  return error instanceof Error ? error.name : textOf(error);
}
