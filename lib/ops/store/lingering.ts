import type { Server, Socket } from "node:net";
import { Interruption, listen } from "../../base/call.js";
import type { CallSignal } from "../../base/ports.js";
import type { Exchange } from "../exchange.js";

const CHECK_MS = 250;

/**
 * The requests that stay open for long: streams, and waits for locks. They must end when their HTTP server closes, or
 * `server.close()` would wait for them. No event tells of that, because `close` comes after the last connection.
 */
export class LingeringRequests {
  /** For each request: its server, if that was listening. A server may also get its connections from another process. */
  private readonly open = new Map<() => void, Server | null>();
  private timer: NodeJS.Timeout | undefined;

  get count(): number {
    return this.open.size;
  }

  /** Calls `end` when the client leaves or the server closes, unless the returned function is called before. */
  add({ incoming, outgoing, gone }: Exchange, end: () => void): () => void {
    const { server = null } = incoming.socket as Socket & { readonly server?: Server | null };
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
    this.open.set(finish, server?.listening === true ? server : null);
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
    }
  }

  endAll(): void {
    for (const finish of this.open.keys()) finish();
  }

  private endThoseOfClosedServers(): void {
    for (const [finish, server] of this.open) if (server?.listening === false) finish();
  }
}
