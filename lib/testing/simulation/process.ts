import { type Observable, Subject } from "rxjs";
import { hintedCommit } from "../../base/commit-hint.js";
import type {
  Clock,
  ConnectionChange,
  ExportedSnapshot,
  Inbound,
  PeerMessage,
  RecoveredState,
  Rejection,
  Storage,
  StorageIdentity,
  Transport,
  TransportIdentity,
} from "../../base/ports.js";
import type { Entry, LogId, LogIndex, NodeId } from "../../core/entry.js";
import type { SnapshotMeta } from "../../core/messages.js";
import type { DurableWrite } from "../../core/turn.js";

/** Added to the delay of every timer, so that rounding never makes a timer fire early. */
const TIMER_LATE_MS = 1e-6;

interface Timer {
  readonly fire: () => void;
  /** On the true clock. */
  dueAt: number;
  cancel: () => void;
}

/**
 * A simulated process with its own clock. The process can be paused and killed. The clock may run fast or slow.
 *
 * Every timer, message and result of a disk operation reaches the node as a callback that is passed to `run`. `run`
 * queues these callbacks while the process is paused, and drops them once the process is dead.
 */
export class Process implements Clock {
  #state: "running" | "paused" | "dead" = "running";
  #backlog: (() => void)[] = [];
  readonly #timers = new Set<Timer>();
  /** This clock showed `#base` when `trueClock` showed `#since`. `now()` extrapolates from there. */
  #base: number;
  #since: number;
  #rate: number;
  /** The monotonic time at `suspend`; `resume` sets the clock back to this time. Null while not suspended. */
  #suspendedAt: number | null = null;
  /** `wallTime()` minus `now()`. The wall clock drifts together with the monotonic clock, as on a real machine. */
  #wallOffsetMs: number;

  /**
   * @param now the initial reading of the process's clock.
   * @param rate the speed of the clock; 1 is the correct speed.
   */
  constructor(
    private readonly trueClock: Clock,
    now: number,
    rate: number,
  ) {
    this.#base = now;
    this.#since = trueClock.now();
    this.#rate = rate;
    this.#wallOffsetMs = trueClock.wallTime() - now;
  }

  get isAlive(): boolean {
    return this.#state !== "dead";
  }

  get isPaused(): boolean {
    return this.#state === "paused";
  }

  run(callback: () => void): void {
    if (this.#state === "running") callback();
    else if (this.#state === "paused") this.#backlog.push(callback);
  }

  pause(): void {
    if (this.#state === "running") this.#state = "paused";
  }

  /** Pauses the process like a laptop going to sleep: the monotonic clock stops, but the wall clock keeps running. */
  suspend(): void {
    this.pause();
    this.#suspendedAt = this.now();
  }

  /** Ends the pause. The callbacks that queued up during the pause run in order, each as a separate task. */
  resume(): void {
    if (this.#state !== "paused") return;
    this.#state = "running";
    const suspendedMs = this.now() - (this.#suspendedAt ?? this.now());
    this.#suspendedAt = null;
    this.#base -= suspendedMs;
    this.#wallOffsetMs += suspendedMs;
    for (const callback of this.#backlog.splice(0)) this.yield(callback);
  }

  kill(): void {
    this.#state = "dead";
    this.#backlog = [];
  }

  now(): number {
    return this.#base + (this.trueClock.now() - this.#since) * this.#rate;
  }

  wallTime(): number {
    return this.now() + this.#wallOffsetMs;
  }

  schedule(delayMs: number, callback: () => void): () => void {
    let isCancelled = false;
    const fire = (): void => {
      if (!isCancelled) callback();
    };
    const timer: Timer = { fire, dueAt: 0, cancel: () => undefined };
    this.#plan(timer, Math.max(0, delayMs) / this.#rate);
    return () => {
      isCancelled = true;
      this.#timers.delete(timer);
      timer.cancel();
    };
  }

  #plan(timer: Timer, trueMs: number): void {
    this.#timers.add(timer);
    timer.dueAt = this.trueClock.now() + trueMs;
    timer.cancel = this.trueClock.schedule(trueMs + TIMER_LATE_MS, () => {
      this.#timers.delete(timer);
      this.run(timer.fire);
    });
  }

  yield(callback: () => void): void {
    this.trueClock.yield(() => this.run(callback));
  }

  /** Sets the speed of the clock from now on, also for the timers that are running. */
  drift(rate: number): void {
    if (rate === this.#rate) return;
    this.#base = this.now();
    this.#since = this.trueClock.now();
    for (const timer of this.#timers) {
      timer.cancel();
      this.#plan(timer, (Math.max(0, timer.dueAt - this.#since) * this.#rate) / rate);
    }
    this.#rate = rate;
  }

  /** Moves the clock forward at once. */
  jump(ms: number): void {
    this.#base += ms;
  }

  /** Sets the wall clock forward or back, as an administrator does. */
  jumpWallTime(ms: number): void {
    this.#wallOffsetMs += ms;
  }

  /**
   * Wraps a promise from outside the process, such as the result of a disk write. While the process is paused, the
   * returned promise stays pending. Once the process is dead, it never settles.
   */
  promise<T>(outside: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      outside.then(
        (value) => this.run(() => resolve(value)),
        (error: unknown) => this.run(() => reject(error as Error)),
      );
    });
  }
}

/**
 * The storage of a simulated process. While the process is paused, the disk keeps working, but results are held back.
 */
export class ProcessStorage implements Storage {
  /**
   * @param slowly a function that splits a snapshot into small chunks and delays each chunk. `readSnapshot` uses it.
   * @param onClose called before the storage closes.
   * @param skipsCommit true if a commit index that is not final gets lost, as it may in a real store.
   */
  constructor(
    private readonly storage: Storage,
    private readonly process: Process,
    private readonly slowly: (chunks: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>,
    private readonly onClose: () => void,
    private readonly skipsCommit: () => boolean,
  ) {}

  open(identity: StorageIdentity): Promise<RecoveredState> {
    return this.process.promise(this.storage.open(identity));
  }

  append(write: DurableWrite): Promise<void> {
    return this.process.promise(this.storage.append(write));
  }

  saveCommit(last: LogId, isFinal: boolean, note?: string, applied?: LogIndex): void {
    if (isFinal || !this.skipsCommit()) this.storage.saveCommit?.(last, isFinal, note, applied);
  }

  read(from: LogIndex, to: LogIndex, maxBytes: number): Promise<Entry[]> {
    return this.process.promise(this.storage.read(from, to, maxBytes));
  }

  compact(through: LogIndex): Promise<void> {
    return this.process.promise(this.storage.compact(through));
  }

  saveSnapshot(
    meta: Omit<SnapshotMeta, "bytes">,
    chunks: AsyncIterable<Uint8Array>,
    options: { readonly replaceLog: boolean },
  ): Promise<SnapshotMeta> {
    return this.process.promise(this.storage.saveSnapshot(meta, chunks, options));
  }

  async readSnapshot(offset?: number): Promise<ExportedSnapshot | null> {
    const found = await this.process.promise(this.storage.readSnapshot(offset));
    return found === null ? null : { meta: found.meta, chunks: this.slowly(found.chunks) };
  }

  close(): Promise<void> {
    this.onClose();
    return this.process.promise(this.storage.close());
  }
}

/**
 * The transport of a simulated process. While the process is paused, incoming messages wait, as they would in the
 * kernel.
 */
export class ProcessTransport implements Transport {
  readonly rejections: Observable<Rejection>;
  readonly drops: Observable<number>;
  readonly #messages = new Subject<Inbound>();
  readonly #connections = new Subject<ConnectionChange>();
  readonly messages: Observable<Inbound> = this.#messages.asObservable();
  readonly connections: Observable<ConnectionChange> = this.#connections.asObservable();

  constructor(
    private readonly transport: Transport,
    process: Process,
    readonly maxPayloadBytes: number,
    private readonly onSend: (to: NodeId, message: PeerMessage) => void,
    private readonly onStop: () => void,
    readonly acceptsOtherMachines = false,
  ) {
    this.rejections = transport.rejections;
    this.drops = transport.drops;
    // A paused process reads a hint together with its next message, so that hints add no task to a run's schedule.
    const hints: Inbound[] = [];
    transport.messages.subscribe((inbound) => {
      if (process.isPaused && hintedCommit(inbound.message) !== null) hints.push(inbound);
      else process.run(() => [...hints.splice(0), inbound].forEach((each) => this.#messages.next(each)));
    });
    // A process that has just been resumed runs a new callback before its backlog. Changes of a connection keep their order.
    const changes: ConnectionChange[] = [];
    transport.connections.subscribe((change) => {
      changes.push(change);
      process.run(() => changes.splice(0, 1).forEach((oldest) => this.#connections.next(oldest)));
    });
  }

  start(identity: TransportIdentity): Promise<void> {
    return this.transport.start(identity);
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    this.transport.setPeers(addresses);
  }

  send(to: NodeId, message: PeerMessage): void {
    this.onSend(to, message);
    this.transport.send(to, message);
  }

  hasInbound(peer: NodeId): boolean {
    return this.transport.hasInbound?.(peer) === true;
  }

  flush(): void {
    this.transport.flush();
  }

  async stop(): Promise<void> {
    this.onStop();
    await this.transport.stop();
    this.#messages.complete();
    this.#connections.complete();
  }
}
