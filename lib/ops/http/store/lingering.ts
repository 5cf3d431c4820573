import type { Server } from "node:net";
import { Interruption, listen } from "../../../base/call.js";
import type { CallSignal } from "../../../base/ports.js";
import type { Exchange } from "../exchange.js";

const CHECK_MS = 250;

/**
 * The requests that stay open for long: streams, and waits for locks. They must end when their HTTP server closes, or
 * `server.close()` would wait for them. No event tells of that, because `close` comes after the last connection.
 */
export class LingeringRequests {
  private readonly open = new Map<() => void, Exchange>();
  /** The servers that were seen listening. One that gets its connections from another process never listens. */
  private readonly servers = new WeakSet<Server>();
  private timer: NodeJS.Timeout | undefined;

  get count(): number {
    return this.open.size;
  }

  /** Calls `end` when the client leaves or the server closes, unless the returned function is called before. */
  add(exchange: Exchange, end: () => void): () => void {
    const { outgoing, gone } = exchange;
    const finish = (): void => {
      remove();
      outgoing.shouldKeepAlive = false;
      end();
    };
    const remove = (): void => {
      stopListening();
      this.open.delete(finish);
      if (this.open.size > 0) return;
      clearInterval(this.timer);
      this.timer = undefined;
    };
    const stopListening = listen(gone, finish);
    this.open.set(finish, exchange);
    this.timer ??= setInterval(() => this.endThoseOfClosedServers(), CHECK_MS).unref();
    return remove;
  }

  /** Runs `work` with a signal that aborts when the request must end. */
  async during<T>(exchange: Exchange, work: (ended: CallSignal) => Promise<T>): Promise<T> {
    const ended = new Interruption();
    const remove = this.add(exchange, () => ended.abort(null));
    if (exchange.gone.aborted) ended.abort(null);
    try {
      return await work(ended);
    } finally {
      remove();
      this.dismissIfClosed(exchange);
    }
  }

  /**
   * If the server has closed, makes this response the last of its connection. `server.close()` ends only the connections
   * that are idle at that moment, so a busy client would keep it waiting for ever.
   */
  dismissIfClosed(exchange: Exchange): void {
    if (this.hasClosedServer(exchange)) exchange.outgoing.shouldKeepAlive = false;
  }

  endAll(): void {
    for (const finish of this.open.keys()) finish();
  }

  private endThoseOfClosedServers(): void {
    for (const [finish, exchange] of this.open) if (this.hasClosedServer(exchange)) finish();
  }

  private hasClosedServer({ incoming }: Exchange): boolean {
    const { server = null } = incoming.socket;
    if (server?.listening === true) this.servers.add(server);
    return server?.listening === false && this.servers.has(server);
  }
}
