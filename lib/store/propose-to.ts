import { defer, Observable, type OperatorFunction, type Subscriber } from "rxjs";
import { type AsyncContext, currentContext } from "../base/async-context.js";
import type { Applied, CallOptions } from "../base/call.js";
import { anything, checked, nodeOf, oneOf, type Rule, rule, whole } from "../base/check.js";
import { OverloadedError } from "../base/errors.js";
import { Queue } from "../core/queue.js";
import { DEFAULT_LIMITS } from "../node/engine/options.js";
import type { RaftNode } from "../node/raft-node.js";
import { estimateBytes, PendingBytes } from "./pending-bytes.js";

/** A node or a client session. Use a session if each command must take effect exactly once. */
export type Proposer<C, R> = Pick<RaftNode<C, R>, "propose">;

/** The store of a member, or a remote store. Its `dispatch` resolves with a `D`. */
export interface Dispatcher<A, D> {
  dispatch(action: A, options?: CallOptions): Promise<D>;
}

export interface ProposeToOptions {
  /** The maximum number of commands in flight. A command counts until its result is emitted. Default 64. */
  readonly concurrency?: number;
  /**
   * How many commands may queue up while `concurrency` commands are in flight. Exceeding this limit ends the
   * stream with an OverloadedError. Use `Infinity` for a finite source. Default 100 000.
   */
  readonly maxQueued?: number;
  /**
   * Like `maxQueued`, but limits the estimated total size of the queued commands, in bytes. Default 64 MiB, or
   * `Infinity` if `maxQueued` is `Infinity`.
   */
  readonly maxQueuedBytes?: number;
  /**
   * The time limit of each proposal, ms. The time in the queue does not count. Default: the time limit that the node,
   * session or store uses.
   */
  readonly timeoutMs?: number;
  /**
   * `throw` (default): the stream errors with the first failure, after it has emitted the results of all earlier
   * commands. `emit`: the stream emits a failure as a value, in the place of the result, and continues.
   */
  readonly onError?: "throw" | "emit";
}

/** The outcome of one command, with `onError: 'emit'`. For a store, `D` is what its `dispatch` resolves with. */
export type Proposed<C, R, D = Applied<R>> =
  | { readonly ok: true; readonly command: C; readonly applied: D }
  | { readonly ok: false; readonly command: C; readonly error: unknown };

/**
 * Proposes every command of the source and emits the results in the order of the commands. With a store, also a
 * remote one, the commands are actions, and each is dispatched.
 *
 *     source        ─a─b─c────────────
 *     proposeTo     ─────A─B─C────────
 *
 * RxJS has no backpressure, so commands that arrive too fast wait in a queue of limited size. If the source
 * errors, the stream errors at once. If the source completes, the stream completes after the last result. If the stream
 * ends early, it drops the queued commands and aborts the pending proposals. An aborted proposal may still take effect.
 * The queue does not copy the commands, so the source must not change a command after emitting it.
 *
 * A command is proposed, and its result is emitted, in the async context in which the source has emitted the command.
 *
 * @throws {ConfigError} if an option is invalid.
 * @example
 * from(readings).pipe(proposeTo(node, { concurrency: 16 })).subscribe({
 *   next: ({ index, value }) => console.log(index, value),
 *   error: console.error,
 * });
 */
export function proposeTo<C, R>(
  proposer: Proposer<C, R>,
  options: ProposeToOptions & { readonly onError: "emit" },
): OperatorFunction<C, Proposed<C, R>>;
export function proposeTo<C, R>(
  proposer: Proposer<C, R>,
  options?: ProposeToOptions & { readonly onError?: "throw" },
): OperatorFunction<C, Applied<R>>;
export function proposeTo<A, D>(
  store: Dispatcher<A, D>,
  options: ProposeToOptions & { readonly onError: "emit" },
): OperatorFunction<A, Proposed<A, never, D>>;
export function proposeTo<A, D>(
  store: Dispatcher<A, D>,
  options?: ProposeToOptions & { readonly onError?: "throw" },
): OperatorFunction<A, D>;
export function proposeTo<C, R>(
  target: Proposer<C, R> | Dispatcher<C, Applied<R>>,
  options: ProposeToOptions = {},
): OperatorFunction<C, Proposed<C, R> | Applied<R>> {
  const proposer = proposerOf(target);
  const settings = settingsOf(options);
  return (source) =>
    new Observable((subscriber) => {
      const line = new ProposalLine(proposer, settings, subscriber);
      subscriber.add(() => line.abort());
      subscriber.add(
        // A node's stream would take these callbacks for a final subscriber, which may lose the emitter's context.
        defer(() => source).subscribe({
          next: (command) => line.push(command),
          error: (error: unknown) => subscriber.error(error),
          complete: () => line.end(),
        }),
      );
    });
}

function proposerOf<C, R>(target: Proposer<C, R> | Dispatcher<C, Applied<R>>): Proposer<C, R> {
  // The application's own proposer may have a `dispatch` too.
  const isStore = "dispatch" in Object(target) && ("node" in target || !("propose" in target));
  if (!isStore) return nodeOf(target as Proposer<C, R>, "propose");
  return { propose: (action, options) => (target as Dispatcher<C, Applied<R>>).dispatch(action, options) };
}

type Settings = Readonly<Required<Omit<ProposeToOptions, "timeoutMs">>> & { readonly timeoutMs: number | undefined };

interface Queued<C> {
  readonly command: C;
  /** That of its emitter, in which a client finds the credentials. */
  readonly context: AsyncContext;
  readonly release: () => void;
}

/** A proposed command whose outcome was not emitted yet. */
interface Slot<C, R> {
  /** Null until the proposal is settled. */
  outcome: Proposed<C, R> | null;
  /** Each command has its own controller, because Node.js warns of a memory leak if many calls listen to one signal. */
  readonly controller: AbortController;
  readonly context: AsyncContext;
}

/** The commands of one subscription, in order. The first `concurrency` of them are proposed, the rest wait. */
class ProposalLine<C, R> {
  private readonly outstanding = new Queue<Slot<C, R>>();
  private queue = new Queue<Queued<C>>();
  private readonly subscriberContext = currentContext();
  private readonly queuedBytes: PendingBytes;
  private isAdvancing = false;
  private hasEnded = false;
  private hasFailed = false;

  constructor(
    private readonly proposer: Proposer<C, R>,
    private readonly settings: Settings,
    private readonly subscriber: Subscriber<Proposed<C, R> | Applied<R>>,
  ) {
    this.queuedBytes = new PendingBytes(settings.maxQueuedBytes, "maxQueuedBytes");
  }

  push(command: C): void {
    if (this.subscriber.closed || this.hasFailed) return;
    const { concurrency, maxQueued } = this.settings;
    if (this.outstanding.length + this.queue.length >= concurrency + maxQueued)
      return this.subscriber.error(new OverloadedError("the queue of proposeTo", maxQueued));
    try {
      this.queue.push({
        command,
        context: currentContext(),
        release: this.queuedBytes.reserve(estimateBytes(command)),
      });
    } catch (error) {
      return this.subscriber.error(error);
    }
    this.advance();
  }

  /** Called when the source has completed. */
  end(): void {
    this.hasEnded = true;
    this.advance();
  }

  abort(): void {
    this.queue = new Queue();
    for (const { controller, context } of this.outstanding) context.runInAsyncScope(() => controller.abort());
  }

  /**
   * Emits all outcomes that are next in order, and proposes as many commands as `concurrency` allows. While handling an
   * outcome, a subscriber may make the source emit a command, which calls `advance` again. The inner call returns at
   * once, and the loop of the outer call picks up the command.
   */
  private advance(): void {
    if (this.isAdvancing) return;
    this.isAdvancing = true;
    while (!this.subscriber.closed && (this.emitFirst() || this.proposeNext()));
    this.isAdvancing = false;
    if (!this.subscriber.closed && this.hasEnded && this.outstanding.length === 0)
      this.subscriberContext.runInAsyncScope(() => this.subscriber.complete());
  }

  private emitFirst(): boolean {
    const outcome = this.outstanding.first?.outcome ?? null;
    if (outcome === null) return false;
    this.outstanding.shift()?.context.runInAsyncScope(() => this.emit(outcome));
    return true;
  }

  private emit(outcome: Proposed<C, R>): void {
    if (this.settings.onError === "emit") this.subscriber.next(outcome);
    else if (outcome.ok) this.subscriber.next(outcome.applied);
    else this.subscriber.error(outcome.error);
  }

  private proposeNext(): boolean {
    if (this.hasFailed || this.outstanding.length >= this.settings.concurrency) return false;
    const queued = this.queue.shift();
    if (queued === undefined) return false;
    queued.context.runInAsyncScope(() => this.propose(queued));
    return true;
  }

  private propose({ command, context, release }: Queued<C>): void {
    release();
    const slot: Slot<C, R> = { outcome: null, controller: new AbortController(), context };
    this.outstanding.push(slot);
    const { timeoutMs } = this.settings;
    this.proposer
      .propose(command, { signal: slot.controller.signal, ...(timeoutMs === undefined ? {} : { timeoutMs }) })
      .then(
        (applied) => this.settle(slot, { ok: true, command, applied }),
        (error: unknown) => this.settle(slot, { ok: false, command, error }),
      );
  }

  private settle(slot: Slot<C, R>, outcome: Proposed<C, R>): void {
    slot.outcome = outcome;
    // The stream will error once the earlier results are emitted. Until then, propose no further commands.
    if (!outcome.ok && this.settings.onError === "throw") this.hasFailed = true;
    this.advance();
  }
}

function settingsOf(options: ProposeToOptions): Settings {
  const { maxQueuedBytes, ...settings } = checked(options, {
    concurrency: whole({ min: 1 }, 64),
    maxQueued: countOrInfinity(100_000),
    maxQueuedBytes: countOrInfinity(undefined),
    timeoutMs: anything<number | undefined>(undefined), // each call checks it
    onError: oneOf(["throw", "emit"], "throw"),
  });
  const defaultBytes = settings.maxQueued === Infinity ? Infinity : DEFAULT_LIMITS.maxPendingBytes;
  return { ...settings, maxQueuedBytes: maxQueuedBytes ?? defaultBytes };
}

function countOrInfinity<T extends number | undefined>(fallback: T): Rule<number | T> {
  const { allowed, accepts } = whole({ min: 0 }, fallback);
  return rule(`${allowed}, or Infinity`, (value) => value === Infinity || accepts(value), fallback);
}
