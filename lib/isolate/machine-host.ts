import { Subscription } from "rxjs";
import { MACHINE_PACE_BYTES, paced } from "../base/chunks.js";
import { decodeCommitted } from "../base/formats.js";
import { type Clock, type Codec, type Committed, isPromise, type StateMachine } from "../base/ports.js";
import { missingQueryError, NO_QUERY } from "../engine/calls/reads.js";
import type { AppliedEvents } from "./applied-events.js";
import type { ByteStreams } from "./byte-streams.js";
import type { ErrorCodec } from "./error-codec.js";
import type { ApplyRun, ToApplication, ToWorker } from "./messages.js";
import type { ThreadCalls } from "./thread-calls.js";

interface MachineHostOptions {
  readonly machine: StateMachine<unknown, unknown, unknown, unknown>;
  readonly clock: Clock;
  readonly commandCodec: Codec<unknown>;
  /** Holds the commands of the application's proposals. An `apply` message names these commands by their call ids. */
  readonly calls: ThreadCalls;
  readonly applied: AppliedEvents;
  readonly post: (message: ToWorker) => void;
  readonly errors: ErrorCodec;
  readonly streams: ByteStreams;
}

/** Runs the application's state machine in the application's thread, on behalf of the node. */
export class MachineHost {
  private readonly subscription = new Subscription();

  constructor(private readonly options: MachineHostOptions) {
    const { machine, post } = options;
    this.subscription.add(machine.notices?.subscribe((notice) => post({ type: "notice", notice })));
  }

  handle(message: Extract<ToApplication, { type: "apply" | "machine" }>): void {
    switch (message.type) {
      case "apply":
        return this.apply(message.runs);
      case "machine":
        return this.operate(message.request, message.operation);
      default:
        return message satisfies never;
    }
  }

  query(query: unknown): unknown {
    if (query === NO_QUERY) return undefined;
    const { machine } = this.options;
    if (machine.query === undefined) throw missingQueryError();
    return machine.query(query);
  }

  close(): void {
    this.subscription.unsubscribe();
  }

  private apply(runs: readonly ApplyRun[]): void {
    try {
      const startedAt = this.options.clock.now();
      const entries: Committed<unknown>[] = [];
      for (const run of runs) this.read(run, entries);
      const results = this.options.machine.apply(entries);
      const blockedMs = this.options.clock.now() - startedAt;
      const finish = (values: readonly unknown[]): void => {
        this.options.post({ type: "applied", count: values.length, blockedMs });
        const last = entries.at(-1);
        if (last === undefined || values.length !== entries.length) return; // a wrong count makes the node fail
        if (runs.every((run) => "command" in run)) return; // no caller waits in this thread
        const applyMs = isPromise(results) ? this.options.clock.now() - startedAt : blockedMs;
        this.options.applied.report({ index: last.index, term: last.term }, applyMs);
        this.answer(runs, values);
      };
      if (isPromise(results)) results.then(finish).catch((error: unknown) => this.failed(0, error));
      else finish(results);
    } catch (error) {
      this.failed(0, error);
    }
  }

  private read(run: ApplyRun, entries: Committed<unknown>[]): void {
    const { commandCodec, calls } = this.options;
    const { index, term } = run;
    if ("command" in run) {
      entries.push({ index, term, command: decodeCommitted(commandCodec, run.command, index) });
      return;
    }
    for (let i = 0; i < run.count; i += 1)
      entries.push({ index: index + i, term, command: calls.contentOf(run.id + i) });
  }

  /** Resolves each local `propose` call with the result of its command. */
  private answer(runs: readonly ApplyRun[], results: readonly unknown[]): void {
    let at = 0;
    for (const run of runs) {
      if ("command" in run) at += 1;
      else
        for (let i = 0; i < run.count; i += 1, at += 1)
          this.options.calls.resolve(run.id + i, { index: run.index + i, term: run.term, value: results[at] });
    }
  }

  private operate(request: number, operation: "reset" | "snapshot" | "restore"): void {
    const { machine, clock, streams, errors, post } = this.options;
    if (operation === "snapshot") {
      try {
        // `send` never rejects: it sends any error to the node.
        void streams.send(request, paced(machine.snapshot(), clock, MACHINE_PACE_BYTES));
      } catch (error) {
        post({ type: "streamEnded", stream: request, error: errors.encode(error) });
      }
      return;
    }
    const begin = async (): Promise<void> =>
      operation === "reset"
        ? machine.reset()
        : machine.restore(paced(streams.receive(request), clock, MACHINE_PACE_BYTES));
    begin().then(
      () => post({ type: "machineDone", request, error: null }),
      (error: unknown) => this.failed(request, error),
    );
  }

  private failed(request: number, error: unknown): void {
    this.options.post({ type: "machineDone", request, error: this.options.errors.encode(error) });
  }
}
