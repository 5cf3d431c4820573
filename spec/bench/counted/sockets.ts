import { EventEmitter } from "node:events";
import { writeFileSync } from "node:fs";
import net from "node:net";
import { PING_MS } from "../programs/workloads.js";
import type { Counts } from "./costs.js";
import type { EventLoop } from "./event-loop.js";

type Accept = (socket: Socket) => void;

/** Replaces what rxraft uses of `node:net` with connections in memory. No real socket opens. */
export function replaceSockets(loop: EventLoop, counts: Counts): void {
  const listeners = new Map<number, Accept>();

  function createServer(...args: [Accept] | [object, Accept]): EventEmitter {
    let port = 0;
    return Object.assign(new EventEmitter(), {
      listen(at: { port: number } | { path: string }, done: () => void) {
        // A socket with a path is the lock of a data directory.
        if ("path" in at) writeFileSync(at.path, "");
        else listeners.set((port = at.port), args.at(-1) as Accept);
        loop.after(0, done);
      },
      address: () => ({ address: "127.0.0.1", port }),
      close: (done: () => void) => loop.after(0, done),
      unref: () => undefined,
    });
  }

  function connect({ port }: { port: number }, done: () => void): Socket {
    const [client, server] = [new Socket(loop, counts), new Socket(loop, counts)];
    loop.after(PING_MS, () => {
      const accept = listeners.get(port);
      if (accept === undefined) return client.destroy();
      [client.peer, server.peer] = [server, client];
      accept(server);
      client.emit("connect");
      done();
    });
    return client;
  }

  Object.assign(net, { createServer, connect });
}

class Socket extends EventEmitter {
  readonly writableLength = 0;
  readonly remoteAddress = "127.0.0.1";
  closed = false;
  peer: Socket | undefined;
  #corked: Uint8Array[] | null = null;

  constructor(
    private readonly loop: EventLoop,
    private readonly counts: Counts,
  ) {
    super();
  }

  write(bytes: Uint8Array, done?: () => void): boolean {
    if (this.#corked === null) this.#send(bytes);
    else this.#corked.push(bytes);
    if (done !== undefined) this.loop.after(PING_MS / 2, done);
    return true;
  }

  cork(): void {
    this.#corked ??= [];
  }

  uncork(): void {
    if (this.#corked !== null) this.#send(Buffer.concat(this.#corked));
    this.#corked = null;
  }

  destroy(): void {
    if (this.closed) return;
    this.closed = true;
    this.loop.after(0, () => {
      this.emit("close");
      this.peer?.destroy();
    });
  }

  destroySoon(): void {
    this.loop.after(PING_MS, () => this.destroy());
  }

  setNoDelay(): this {
    return this;
  }

  resume(): this {
    return this;
  }

  #send(bytes: Uint8Array): void {
    this.counts.packets += 1;
    this.counts["packet bytes"] += bytes.length;
    const copy = Buffer.allocUnsafeSlow(bytes.length);
    copy.set(bytes);
    this.loop.after(PING_MS / 2, () => this.peer?.emit("data", copy));
  }
}
