import { type Observable, Subject, Subscription } from "rxjs";
import type { LogIndex, NodeId } from "../core/entry.js";
import type { RaftNode } from "../node/raft-node.js";
import { SlotMap } from "../node/slot-map.js";
import type {
  Codec,
  Committed,
  ConnectionChange,
  ForwardOutcome,
  ForwardRequest,
  Inbound,
  MachineNotice,
  PeerMessage,
  Rejection,
  StateMachine,
  Transport,
  TransportIdentity,
} from "../ports.js";
import type { ApplyRun, ByteStreams, EncodedValue, ErrorCodec, ToApplication, ToWorker } from "./messages.js";

/**
 * Stands for a result of this node's state machine. The result itself stays in the application's thread. `encoded` is a
 * copy for a node that may have forwarded the command; null if no copy was requested (see `wantsValues`).
 */
export class OwnResult {
  constructor(readonly encoded: EncodedValue | null) {}
}

/** The shared object for all results that were not requested. */
const NOT_REQUESTED = new OwnResult(null);

/** Passes results on in their encoded form. The application's thread encodes and decodes them. */
export const resultCodec: Codec<unknown> = {
  encode(value) {
    const encoded = value instanceof OwnResult ? value.encoded : null;
    if (encoded === null) throw new Error("the result was not requested from the application's thread");
    if (typeof encoded === "string") throw new Error(encoded);
    return encoded;
  },
  decode: (bytes) => bytes.slice(),
};

interface MachineProxyOptions {
  readonly post: (message: ToApplication) => void;
  readonly errors: ErrorCodec;
  readonly streams: ByteStreams;
  /** Encodes a batch for the `apply` message (`OwnProposals.runsOf`). */
  readonly runsOf: (batch: readonly Committed<Uint8Array>[]) => readonly ApplyRun[];
  /** True if another node may be waiting for the result of a command. */
  readonly wantsValues: () => boolean;
}

interface PendingRequest {
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/**
 * Represents the application's state machine in the node's thread. Sends batches of commands to the application, one
 * batch at a time, and exchanges snapshots with it. `query` does nothing: once the node allows a read, the
 * application's thread queries the state machine itself.
 */
export class MachineProxy implements StateMachine<Uint8Array, OwnResult, number, void> {
  readonly #noticed = new Subject<MachineNotice>();
  readonly notices = this.#noticed.asObservable();
  readonly #waiting = new Map<number, PendingRequest>();
  #applying: {
    readonly resolve: (results: readonly OwnResult[]) => void;
    readonly reject: (error: unknown) => void;
  } | null = null;
  #nextRequest = 1;

  constructor(private readonly options: MachineProxyOptions) {}

  apply(batch: readonly Committed<Uint8Array>[]): Promise<readonly OwnResult[]> {
    const { post, runsOf, wantsValues } = this.options;
    post({ type: "apply", runs: runsOf(batch), wantsValues: wantsValues() });
    return new Promise((resolve, reject) => (this.#applying = { resolve, reject }));
  }

  query(): void {
    return;
  }

  snapshot(): AsyncIterable<Uint8Array> {
    const request = this.#nextRequest++;
    const chunks = this.options.streams.receive(request);
    this.options.post({ type: "machine", request, operation: "snapshot" });
    return chunks;
  }

  restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    return this.#ask("restore", (request) => void this.options.streams.send(request, chunks));
  }

  reset(): Promise<void> {
    return this.#ask("reset", () => undefined);
  }

  /** Handles a message of the state machine. `machineDone` with request 0 means that `apply` has failed. */
  handle(message: Extract<ToWorker, { type: "applied" | "machineDone" | "notice" }>): void {
    if (message.type === "notice") return this.#noticed.next(message.notice);
    if (message.type === "applied") {
      this.#applying?.resolve(resultsOf(message.count, message.values));
      return;
    }
    const { request, error } = message;
    if (request === 0) {
      if (error !== null) this.#applying?.reject(this.options.errors.decode(error));
      return;
    }
    const waiting = this.#waiting.get(request);
    this.#waiting.delete(request);
    if (error === null) waiting?.resolve();
    else waiting?.reject(this.options.errors.decode(error));
  }

  #ask(operation: "reset" | "restore", begin: (request: number) => void): Promise<void> {
    const request = this.#nextRequest++;
    this.options.post({ type: "machine", request, operation });
    begin(request);
    return new Promise((resolve, reject) => this.#waiting.set(request, { resolve, reject }));
  }
}

/** Returns one `OwnResult` for each result of the state machine. The node checks the number of results. */
function resultsOf(count: number, values: readonly EncodedValue[] | null): readonly OwnResult[] {
  if (values === null) return new Array<OwnResult>(count).fill(NOT_REQUESTED);
  return values.map((value) => new OwnResult(typeof value === "string" ? value : value.slice()));
}

interface BackpressureTransportOptions {
  readonly inner: Transport;
  readonly post: (message: ToApplication) => void;
  /** True if the application is too far behind for the node to accept more entries and commands. */
  readonly isBehind: () => boolean;
  /** The maximum number of forwarded commands that the application checks at the same time. */
  readonly maxChecks: number;
  readonly now: () => number;
}

/**
 * Filters the messages that arrive from other nodes:
 *
 * - A forwarded command is first sent to the application, which tries to decode the command. A command that can't be
 *   decoded must not enter the log, because it would stop every node.
 * - While the application is too far behind, appends with entries are dropped, and forwarded commands are refused. The
 *   leader later sends the entries again.
 */
export class BackpressureTransport implements Transport {
  readonly messages: Observable<Inbound>;
  readonly connections: Observable<ConnectionChange>;
  readonly rejections: Observable<Rejection>;
  readonly drops: Observable<number>;

  readonly #inbound = new Subject<Inbound>();
  readonly #subscription = new Subscription();
  /** Forwarded commands that the application is checking. */
  readonly #checks = new SlotMap<{ readonly from: NodeId; readonly message: ForwardRequest }>();
  /** Unanswered forwarded commands, oldest first, each with the time after which its sender no longer waits. */
  readonly #unanswered = new Map<string, number>();
  #dropped = 0;

  constructor(private readonly options: BackpressureTransportOptions) {
    const { inner } = options;
    this.messages = this.#inbound.asObservable();
    this.connections = inner.connections;
    this.rejections = inner.rejections;
    this.drops = inner.drops;
    this.#subscription.add(
      inner.messages.subscribe({ next: (inbound) => this.#receive(inbound), complete: () => this.#inbound.complete() }),
    );
  }

  /** True if another node may be waiting for the result of a command. */
  get hasUnanswered(): boolean {
    const now = this.options.now();
    for (const [key, until] of this.#unanswered) {
      if (until > now) return true;
      this.#unanswered.delete(key);
    }
    return false;
  }

  start(identity: TransportIdentity): Promise<void> {
    return this.options.inner.start(identity);
  }

  setPeers(addresses: ReadonlyMap<NodeId, string>): void {
    this.options.inner.setPeers(addresses);
  }

  send(to: NodeId, message: PeerMessage): void {
    if (message.type === "forwardReply") this.#unanswered.delete(`${to}/${message.id}`);
    this.options.inner.send(to, message);
  }

  flush(): void {
    this.options.inner.flush();
  }

  async stop(): Promise<void> {
    await this.options.inner.stop();
    this.#subscription.unsubscribe();
  }

  /**
   * Passes a command to the node if the application could decode the command, and refuses it otherwise. `error` says
   * why decoding failed; null if it succeeded.
   */
  handleChecked(request: number, error: string | null): void {
    const waiting = this.#checks.get(request);
    this.#checks.delete(request);
    if (waiting === undefined) return;
    if (error !== null) return this.#refuse(waiting.from, waiting.message, "rejected", error);
    this.#unanswered.set(`${waiting.from}/${waiting.message.id}`, this.options.now() + waiting.message.timeoutMs * 2);
    this.#inbound.next(waiting);
  }

  #receive(inbound: Inbound): void {
    const { from, message } = inbound;
    if (message.type === "forwardRequest" && message.operation === "propose") return this.#check(from, message);
    if (message.type === "append" && message.entries.length > 0 && this.options.isBehind()) {
      this.#dropped += 1;
      return;
    }
    if (this.#dropped > 0 && !this.options.isBehind()) {
      this.options.post({ type: "dropped", count: this.#dropped });
      this.#dropped = 0;
    }
    this.#inbound.next(inbound);
  }

  #check(from: NodeId, message: ForwardRequest): void {
    if (this.#checks.size >= this.options.maxChecks || this.options.isBehind())
      return this.#refuse(from, message, "overloaded", "");
    this.options.post({ type: "check", request: this.#checks.add({ from, message }), payload: message.payload });
  }

  #refuse(to: NodeId, { id }: ForwardRequest, code: "rejected" | "overloaded", message: string): void {
    const outcome: ForwardOutcome = { ok: false, code, message, leaderId: null };
    this.send(to, { type: "forwardReply", id, outcome });
  }
}

/** `LogFeeds` stops sending to a subscriber while this many sent bytes are not acknowledged. */
const WINDOW_BYTES = 1 << 20;
/** The approximate memory that an entry needs in addition to its command. */
const ENTRY_BYTES = 64;

interface Feed {
  next: LogIndex;
  waitingBytes: number;
  /** Null while the feed is paused. */
  subscription: Subscription | null;
}

/**
 * Sends committed entries to the application's subscribers of `committed()`. Each subscriber has a feed, which pauses
 * while 1 MiB of its entries waits for the subscriber.
 */
export class LogFeeds {
  readonly #feeds = new Map<number, Feed>();

  constructor(
    private readonly node: Pick<RaftNode<Uint8Array, unknown, number, void>, "committed">,
    private readonly errors: ErrorCodec,
    private readonly post: (message: ToApplication) => void,
  ) {}

  open(id: number, from: LogIndex): void {
    const feed: Feed = { next: from, waitingBytes: 0, subscription: null };
    this.#feeds.set(id, feed);
    this.#read(id, feed);
  }

  /** Handles an acknowledgement: the subscriber has taken `bytes` of the feed. May resume the feed. */
  taken(id: number, bytes: number): void {
    const feed = this.#feeds.get(id);
    if (feed === undefined) return;
    feed.waitingBytes -= bytes;
    if (feed.subscription === null && feed.waitingBytes < WINDOW_BYTES) this.#read(id, feed);
  }

  close(id: number): void {
    this.#feeds.get(id)?.subscription?.unsubscribe();
    this.#feeds.delete(id);
  }

  #read(id: number, feed: Feed): void {
    const end = (error: unknown): void => {
      if (!this.#feeds.delete(id)) return;
      this.post({ type: "logEnded", id, error: error === null ? null : this.errors.encode(error) });
    };
    let isFull = false;
    const subscription = this.node.committed({ from: feed.next }).subscribe({
      next: ({ index, term, command }) => {
        if (isFull) return;
        feed.next = index + 1;
        feed.waitingBytes += entryCost(command);
        this.post({ type: "entry", id, index, term, payload: command });
        if (feed.waitingBytes < WINDOW_BYTES) return;
        isFull = true;
        feed.subscription?.unsubscribe();
        feed.subscription = null;
      },
      error: end,
      complete: () => end(null),
    });
    if (isFull) subscription.unsubscribe();
    else feed.subscription = subscription;
  }
}

/** The bytes that an entry counts towards `WINDOW_BYTES`. */
export function entryCost(command: Uint8Array): number {
  return ENTRY_BYTES + command.length;
}
