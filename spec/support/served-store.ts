import { once } from "node:events";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { filter, firstValueFrom, type Observable } from "rxjs";
import { connect, type ConnectOptions, type Store } from "../../lib/remote/client/index.js";
import type { ReplicatedStore } from "../../lib/index.js";
import { bearerTokens, storeHandler, type StoreHandlerOptions } from "../../lib/ops/http/index.js";
import { openTestStores, type TestStores } from "../../lib/testing/index.js";

export const TOKENS = { read: "read-0123456789abcdef", write: "write-0123456789abcdef" } as const;
export const authorize = bearerTokens(TOKENS);

export type List = readonly string[];
export type ListStore = Store<List, string, number>;
export type ListHandlerOptions = Partial<StoreHandlerOptions<List, string>>;

/** A store in memory with real HTTP servers and clients. Each action adds a text to a list, and returns its length. */
export class ServedList {
  private readonly cleanUps: (() => unknown)[] = [];

  private constructor(
    readonly cluster: TestStores<List, string, number>,
    readonly member: ReplicatedStore<List, string, number>,
  ) {}

  static async open(ids: readonly string[] = ["a"]): Promise<ServedList> {
    const cluster = await openTestStores({
      ids,
      reducer: (list: List, text: string): List => [...list, text],
      initial: [],
      result: (list) => list.length,
    });
    return new ServedList(cluster, await cluster.leader());
  }

  /** Serves a member with `node:http`. By default, the handler accepts `TOKENS`. */
  serve(options: ListHandlerOptions = {}, member = this.member): Promise<{ server: Server; url: string }> {
    return this.listen(storeHandler(member, { authorize, ...options }));
  }

  listen(listener: RequestListener): Promise<{ server: Server; url: string }> {
    return listen(listener, (cleanUp) => this.atEnd(cleanUp));
  }

  /** By default, the client has the role `write`. */
  async connect(urls: string | readonly string[], options: ConnectOptions = {}): Promise<ListStore> {
    const store = await connect<List, string, number>(urls, { token: TOKENS.write, ...options });
    this.atEnd(() => store.stop());
    return store;
  }

  atEnd(cleanUp: () => unknown): void {
    this.cleanUps.unshift(cleanUp);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const cleanUp of this.cleanUps) await cleanUp();
    await this.cluster.close();
  }
}

/** Starts an HTTP server on a free port. `atEnd` gets the function that closes it. */
export async function listen(
  listener: RequestListener,
  atEnd: (cleanUp: () => unknown) => void,
): Promise<{ server: Server; url: string }> {
  const server = createServer(listener);
  await once(server.listen(0, "127.0.0.1"), "listening");
  atEnd(() => server.close().closeAllConnections());
  return { server, url: urlOf(server) };
}

export function urlOf(server: Server): string {
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

export function when<T>(values: Observable<T>, isWanted: (value: T) => boolean): Promise<T> {
  return firstValueFrom(values.pipe(filter(isWanted)));
}
