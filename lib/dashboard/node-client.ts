import { createParser } from "eventsource-parser";
import { map, Observable, switchMap, take, throwError, timeout } from "rxjs";
import type { NodeId, StreamItem } from "../index.js";

/** The response to `GET /discovery.json`. */
export interface Discovery {
  readonly node: NodeId;
  readonly access: "read" | "write" | "admin";
  readonly wallTime: number;
  /** The number of the node's last event. */
  readonly seq: number;
  readonly term: number;
  readonly leader: NodeId | null;
  readonly membershipIndex: number;
  /** The URL of each member; null if the member has no valid HTTP address. */
  readonly members: Readonly<Record<NodeId, string | null>>;
}

/** The server has rejected the request. Lost connections and internal server errors are plain `Error`s instead. */
export class Refusal extends Error {
  constructor(
    message: string,
    readonly status: number,
    /** The node to ask instead, if the request needs the leader. */
    readonly leader?: NodeId,
  ) {
    super(message);
  }
}

/** A node that sends nothing for this long counts as disconnected. */
export const SILENCE_MS = 5000;
const COMMAND_TIMEOUT_MS = 60_000;
const MAX_EVENT_CHARACTERS = 4 * 1024 * 1024;

/** Sends the page's requests to the `opsHandler` of one node. Unsubscribing aborts a request. */
export class NodeClient {
  constructor(
    readonly url: string,
    private readonly token: string | null,
  ) {}

  discover(): Observable<Discovery> {
    return this.#json<Partial<Discovery> | null>("/discovery.json", {}, SILENCE_MS).pipe(
      map((body) => {
        if (typeof body?.node === "string" && typeof body.wallTime === "number" && body.members)
          return body as Discovery;
        throw new Error(`the server at ${this.url} is not an rxraft node`);
      }),
    );
  }

  post(path: string, body: object): Observable<unknown> {
    const call = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
    return this.#json(path, call, COMMAND_TIMEOUT_MS);
  }

  /**
   * Emits the items after `lastEventId` in batches. Each batch has an id from which a later call can resume. Batches
   * may be empty. The observable fails when the stream ends. Uses `fetch`, because `EventSource` can't send a token.
   */
  events(lastEventId: string): Observable<{ readonly items: StreamItem[]; readonly id: string }> {
    const headers = lastEventId === "" ? {} : { "Last-Event-ID": lastEventId };
    return this.#send("/events?since=start&metrics=true", { headers }).pipe(
      switchMap((response) => this.#batchesOf(response, lastEventId)),
    );
  }

  async *#batchesOf({ body }: Response, id: string): AsyncGenerator<{ items: StreamItem[]; id: string }> {
    const items: StreamItem[] = [];
    const parser = createParser({
      maxBufferSize: MAX_EVENT_CHARACTERS,
      onEvent: (message) => {
        items.push(JSON.parse(message.data) as StreamItem);
        id = message.id ?? id;
      },
      onError: (cause) => {
        throw new Error(`the event stream of ${this.url} is broken: ${cause.message}`, { cause });
      },
    });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    for (;;) {
      const chunk = await reader?.read().catch((cause: unknown) => {
        throw new Error(`the connection to ${this.url} was lost`, { cause });
      });
      if (chunk?.value === undefined) throw new Error(`${this.url} has ended its event stream`);
      parser.feed(chunk.value);
      yield { items: items.splice(0), id };
    }
  }

  #json<T>(path: string, call: Call, timeoutMs: number): Observable<T> {
    const silence = (): Error => new Error(`${this.url} did not answer within ${timeoutMs / 1000} s`);
    return this.#send(path, call).pipe(
      switchMap((response) => response.json() as Promise<T>),
      timeout({ first: timeoutMs, with: () => throwError(silence) }),
      take(1),
    );
  }

  /**
   * Emits a successful response. Does not complete, because completing would abort the request before the caller has
   * read the body. The request is aborted when the caller unsubscribes.
   */
  #send(path: string, call: Call): Observable<Response> {
    const headers = { ...call.headers, ...(this.token !== null && { Authorization: `Bearer ${this.token}` }) };
    return new Observable((subscriber) => {
      const request = new AbortController();
      fetch(this.url + path, {
        ...call,
        headers,
        signal: request.signal,
        credentials: "include",
        redirect: "error",
      }).then(
        async (response) => (response.ok ? subscriber.next(response) : subscriber.error(await errorOf(response))),
        // Browsers don't tell a script why a request has failed.
        (cause: unknown) => subscriber.error(new Error(`this browser can't reach ${this.url}`, { cause })),
      );
      return () => request.abort();
    });
  }
}

type Call = Pick<RequestInit, "method" | "body"> & { readonly headers?: Readonly<Record<string, string>> };

/** Turns a failed response into an error. The response may come from a proxy, so its body may have any form. */
async function errorOf(response: Response): Promise<Error> {
  const { status, url } = response;
  const body = (await response.json().catch(() => null)) as {
    readonly error?: { readonly message?: string; readonly leader?: { readonly id: NodeId } | null };
  } | null;
  const message = body?.error?.message ?? `${url} answered with status ${status}`;
  // The node may have acted before it failed, or before a proxy gave up.
  const isOutcomeUnknown = status === 500 || (status > 500 && body?.error?.message === undefined);
  return isOutcomeUnknown ? new Error(message) : new Refusal(message, status, body?.error?.leader?.id);
}
