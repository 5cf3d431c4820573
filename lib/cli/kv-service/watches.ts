import { exhaustMap, fromEvent, ignoreElements, interval, merge, type Observable, share, takeUntil, tap } from "rxjs";
import { DivergedError, OverloadedError } from "../../base/errors.js";
import { NO_QUERY } from "../../node/engine/calls/reads.js";
import { describeDoubt, isOutvoted } from "../../events/verdict.js";
import { type Exchange, HttpProblem, problemOf, RETRY_SOON } from "../../ops/http/exchange.js";
import type { Outgoing } from "../../ops/http/messages.js";
import { endEvent } from "../../ops/http/server-sent-events.js";
import { badLastEventId, endNow, isWritable, StreamPool } from "../../ops/http/stream-pool.js";
import { historyIn } from "../../remote/watch/trusted-addresses.js";
import type { ChangeHistory } from "./change-history.js";
import type { HttpService } from "./http.js";
import { type KvMachine, listedOf } from "./kv-machine.js";
import { ValueWriter } from "./value-writer.js";
import { markOf, WatchCursor, type WatchEvent } from "./watch-cursor.js";

/** Waits for locks may take half of the connections. A quarter stays for all other requests. */
const CONNECTION_SHARE = 1 / 4;
/** How often a node with watchers checks that it is in touch with a leader. */
const CHECK_MS = 1_000;
/** The node shares this thread. So the watches get this much time in each pass of the event loop. */
const PASS_MS = 5;

interface Watch {
  readonly outgoing: Outgoing;
  readonly cursor: WatchCursor;
  readonly history: ChangeHistory;
  readonly hasValues: boolean;
}

/** `GET /kv?watch`: the keys and then their changes, as server-sent events. Each watcher reads at its own pace. */
export class Watches {
  readonly #pool: StreamPool;
  readonly #values: ValueWriter;
  readonly #open = new Set<Watch>();
  /** The watches that may have something to send, in the order of their turns. */
  readonly #due = new Set<Watch>();
  /** Fails when this node can't tell whether it misses changes. To a watcher, that would look like a quiet store. */
  readonly #contact: Observable<never>;
  #isPassPlanned = false;
  #isClosed = false;

  constructor(
    private readonly machine: KvMachine,
    private readonly service: Pick<HttpService, "node" | "limits" | "ops">,
  ) {
    const { limits } = service;
    this.#pool = new StreamPool("watches", Math.ceil(CONNECTION_SHARE * limits.maxConnections), limits);
    this.#values = new ValueWriter(limits.maxUnreadBytes);
    this.#contact = interval(CHECK_MS).pipe(
      exhaustMap(() => this.#checkContact()),
      ignoreElements(),
      share(),
    );
    machine.keysChanged.subscribe(() => this.#open.forEach((watch) => this.#wake(watch)));
  }

  get count(): number {
    return this.#pool.size;
  }

  /** @throws {HttpProblem} for a wrong Last-Event-ID or too many watches. @throws what a read throws. */
  async open(exchange: Exchange, prefix: string, hasValues: boolean): Promise<void> {
    const lastEventId = exchange.header("last-event-id") ?? "";
    const mark = markOf(lastEventId);
    if (mark === null && lastEventId !== "") throw badLastEventId(lastEventId);
    const history = await this.#catchUp(exchange);
    if (this.#isClosed) throw shuttingDown();
    if (exchange.gone.aborted) return;
    const cursor = new WatchCursor(this.machine, historyIn(this.service.node.metrics.value), prefix, mark);
    this.#pool.begin(exchange, cursor.id);
    this.#serve({ outgoing: exchange.outgoing, cursor, history, hasValues }, exchange);
  }

  /** Ends all watches, and refuses new ones. */
  close(): void {
    this.#isClosed = true;
    for (const watch of this.#open) this.#end(watch, shuttingDown());
  }

  /** Waits until the machine has all that the watcher may have seen. A snapshot empties the machine for a while. */
  async #catchUp({ gone }: Exchange): Promise<ChangeHistory> {
    const { node, limits } = this.service;
    const deadline = performance.now() + limits.callTimeoutMs;
    for (;;) {
      const { history } = this.machine;
      const timeoutMs = Math.max(1, Math.ceil(deadline - performance.now()));
      await node.read(NO_QUERY as never, { timeoutMs, signal: gone });
      this.#requireTrusted();
      if (history === this.machine.history) return history;
    }
  }

  async #checkContact(): Promise<void> {
    const { node, limits } = this.service;
    this.#requireTrusted();
    try {
      await node.read(NO_QUERY as never, { timeoutMs: limits.callTimeoutMs });
    } catch (error) {
      if (!(error instanceof OverloadedError)) throw error; // watchers that connect again would add to the load
    }
  }

  /** A watcher keeps what it has got. A wrong value would stay in its copy after this node has been repaired. */
  #requireTrusted(): void {
    const metrics = this.service.node.metrics.value;
    if (isOutvoted(metrics))
      throw new DivergedError(`${describeDoubt(metrics.nodeId, "outvoted")}; watch another node`);
  }

  #serve(watch: Watch, exchange: Exchange): void {
    const { outgoing, cursor } = watch;
    const { limits, ops } = this.service;
    const heartbeats = interval(limits.heartbeatMs).pipe(
      exhaustMap(() => ops.access.require("read", exchange)),
      tap(() => isWritable(outgoing) && outgoing.write(`: heartbeat\nid: ${cursor.id}\n\n`)),
    );
    const drains = fromEvent(outgoing, "drain").pipe(tap(() => this.#wake(watch)));
    merge(heartbeats, drains, this.#contact)
      .pipe(takeUntil(fromEvent(outgoing, "close")))
      .subscribe({
        complete: () => this.#forget(watch),
        error: (error: unknown) => {
          const problem = problemOf(error);
          this.#end(watch, problem, error instanceof DivergedError ? "" : cursor.id);
          if (problem.status === 500) ops.onError(error, "watch");
        },
      });
    this.#open.add(watch);
    this.#wake(watch);
  }

  #wake(watch: Watch): void {
    this.#due.add(watch);
    this.#planPass();
  }

  #planPass(): void {
    if (this.#isPassPlanned) return;
    this.#isPassPlanned = true;
    setImmediate(() => {
      const until = performance.now() + PASS_MS;
      for (const watch of this.#due) {
        this.#due.delete(watch);
        this.#send(watch);
        if (performance.now() >= until) break;
      }
      this.#isPassPlanned = false;
      if (this.#due.size > 0) this.#planPass();
    });
  }

  /** Writes events until the socket is full. */
  #send(watch: Watch): void {
    const { outgoing, cursor, history } = watch;
    if (history !== this.machine.history)
      return this.#end(watch, new HttpProblem(503, "restoring", "the node replaces its store; connect again"), "");
    if (!isWritable(outgoing)) return;
    for (const event of cursor.events()) {
      this.#write(watch, event);
      if (!isWritable(outgoing)) return;
    }
  }

  #write({ outgoing, cursor, hasValues }: Watch, event: WatchEvent): void {
    const id = `id: ${cursor.id}\n`;
    if (event.type === "passed") return void outgoing.write(`${id}\n`);
    const { type, ...fields } = event;
    const data = JSON.stringify(event.type === "put" ? listedOf(event.key, event.stored) : fields);
    const text = `${id}event: ${type}\ndata: ${data}`;
    if (event.type !== "put" || !hasValues) outgoing.write(`${text}\n\n`);
    else this.#values.write(outgoing, `${text.slice(0, -1)},"value":"`, event.stored.value, '"}\n\n');
  }

  /** @param id "" makes the watcher list again. */
  #end(watch: Watch, problem: HttpProblem, id = watch.cursor.id): void {
    if (!this.#open.has(watch)) return;
    this.#forget(watch);
    watch.outgoing.write(endEvent(id, problem));
    endNow(watch.outgoing);
  }

  #forget(watch: Watch): void {
    this.#open.delete(watch);
    this.#due.delete(watch);
  }
}

function shuttingDown(): HttpProblem {
  return new HttpProblem(503, "not_running", "the node is shutting down; watch another", RETRY_SOON);
}
