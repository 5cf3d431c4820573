import { defer, noop, Observable, type Subscriber } from "rxjs";
import { withoutContext } from "../../base/async-context.js";
import { toBase64 } from "../../base/base64.js";
import { Interruption } from "../../base/call.js";
import { AccessError, EncodingError, TransportError } from "../../base/errors.js";
import type { CallSignal } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import { msgpackCodec } from "../../base/codec/index.js";
import { isEqual } from "../../base/codec/patch.js";
import {
  type Answer,
  type Call,
  type Caller,
  type Following,
  type Identity,
  isOnlyView,
  type Link,
  PROTOCOL,
} from "../member/protocol.js";
import { Batcher, READ_CLOCK, type Send } from "./batcher.js";
import { frameSplitter } from "./frame-splitter.js";
import { Hedger } from "./hedger.js";
import { refusalOf, transportError } from "./http-errors.js";
import { bodyOf, type HttpRequest, type HttpResponse, MAX_BODY_BYTES, request } from "./http.js";
import { CallerError, UnsentError } from "./link-errors.js";
import { answerTo } from "./links.js";
import { closeIdleConnections, type OpenRequest } from "./node-http.js";
import { ConnectionShare } from "./page-connections.js";
import { clientClock, foreignPageAdvice, hasFewConnections, isPage, isPageHidden } from "./page.js";
import { Pipeline } from "./pipeline.js";
import { queryBatcher } from "./query-batcher.js";
import { RequestLine } from "./request-line.js";
import {
  ACTION_REQUESTS,
  ACTION_REQUESTS_WITH_FEW_CONNECTIONS,
  AWAITED_REST_MS,
  BALANCED_MEMBERS,
  FIRST_QUERY_REQUESTS,
  PAGE_POLL_MS,
  REPEATS_GAP_MS,
  SLOWEST_UPLOAD_BYTES,
  SLOWEST_UPLOAD_MS,
  STRANGERS_REST_MS,
} from "./tuning.js";

const LINE_FEED = 10;
const HELLO = { type: "hello", timeoutMs: 1_000 } as const;

/** By the path: until when the server wants no request, and why. */
type Rests = Partial<Record<string, { readonly until: number; readonly reason: string }>>;

interface Outgoing extends Pick<HttpRequest, "signal" | "body" | "keepalive"> {
  readonly identity: Identity | undefined;
}

/** The way to a `storeHandler`: calls are POSTs, and the stream is server-sent events. Both carry MessagePack. */
export class HttpLink implements Link {
  readonly mayStream: Observable<boolean>;
  readonly #codec = msgpackCodec<unknown>();
  readonly #sendBatch: Send = (...batch) => this.#post(...batch);
  readonly #line = new RequestLine(clientClock);
  readonly #sendInLine: Send = (calls, signal, onLife, identity) =>
    this.#line.run(() => this.#post(calls, signal, onLife, identity), signal, onLife);
  readonly #pipeline = new Pipeline(
    () => (hasFewConnections(new URL(this.name).origin) ? ACTION_REQUESTS_WITH_FEW_CONNECTIONS : ACTION_REQUESTS),
    clientClock,
  );
  /** One batch at a time, so that actions keep their order. Locks don't wait for them. */
  readonly #actions = new Batcher(1, this.#sendBatch, Infinity, undefined, this.#pipeline);
  /** These wait for a slow commit, and must not keep new actions out of the log meanwhile. */
  readonly #repeats = new Batcher(1, this.#sendBatch, REPEATS_GAP_MS, undefined, this.#pipeline);
  readonly #locks = new Batcher(2, this.#sendBatch);
  /** A member holds renewals back to merge them, and a release must not wait for that. A page has few connections. */
  readonly #renewals = isPage() ? this.#locks : new Batcher(2, this.#sendBatch);
  /** Each action with a new token asks whose that is. */
  readonly #hellos = new Batcher(Infinity, this.#sendInLine);
  readonly #reads = new Batcher(FIRST_QUERY_REQUESTS, (...batch) => this.#postReads(...batch), undefined, READ_CLOCK);
  readonly #query = queryBatcher(this.#sendInLine);
  readonly #hedger = new Hedger(clientClock);
  readonly #share: ConnectionShare;
  /** A rate limiter may mean only one user. The link's own rests are for strangers. */
  readonly #rests = new WeakMap<object, Rests>();
  /** The credentials with which a page looks for a free connection. */
  #latest: Identity | undefined;
  #needsNewConnection = false;

  /**
   * @param name the URL of the handler, without a slash at its end.
   * @param open starts each request, in place of the usual way.
   */
  constructor(
    readonly name: string,
    private readonly caller: Caller,
    private readonly open?: OpenRequest,
  ) {
    this.#share = new ConnectionShare(
      new URL(name).origin,
      defer(() => answerTo(HELLO, this, this.#latest)),
    );
    this.mayStream = this.#share.mayStream;
    this.#reads.maxCalls = Infinity; // equal reads travel as one call
  }

  call(call: Call, signal: CallSignal, onLife?: () => void, identity?: Identity): Promise<Answer> {
    const { type } = call;
    if (type === "query") return this.#query(call, signal, onLife, identity);
    if (type === "dispatch")
      return (call.isRepeat === true ? this.#repeats : this.#actions).add(call, signal, onLife, identity);
    if (type === "wait") return this.#wait(call, signal, identity);
    if (type === "open") return this.#callInLine(call, signal, onLife ?? noop, identity);
    return (
      this.#batcherOf(call)?.add(call, signal, onLife, identity) ?? this.#callAlone(call, signal, onLife, identity)
    );
  }

  frames(following?: Following, identity?: Identity): Observable<Uint8Array | null> {
    return new Observable((subscriber) => {
      const ended = new Interruption();
      this.#stream(subscriber, this.#requestStream(ended, identity, following)).catch((error: unknown) =>
        subscriber.error(error),
      );
      return () => ended.abort(null);
    });
  }

  reconnect(): void {
    this.#needsNewConnection = true;
  }

  #batcherOf(call: Call): Batcher | null {
    const { type } = call;
    if (type === "stay" || (type === "claim" && call.token !== undefined)) return this.#renewals;
    if (type === "claim" || type === "release") return this.#locks;
    if (type === "read") return this.#reads;
    return type === "hello" && call.needsLeader !== true ? this.#hellos : null;
  }

  async #wait(call: Call & { readonly type: "wait" }, signal: CallSignal, identity?: Identity): Promise<Answer> {
    const waiting = isPageHidden()
      ? null
      : this.#share.tryToWait(() => this.#callAlone(call, signal, undefined, identity));
    if (waiting !== null) return waiting;
    await pause(Math.min(PAGE_POLL_MS, call.waitMs), clientClock, signal);
    return this.#locks.add({ ...call, waitMs: 0 }, signal, undefined, identity);
  }

  async #callAlone(call: Call, signal: CallSignal, onLife?: () => void, identity?: Identity): Promise<Answer> {
    return (await this.#post([call], signal, onLife, identity))[0] as Answer; // `answersIn` checks the number of answers
  }

  async #callInLine(call: Call, signal: CallSignal, onLife: () => void, identity?: Identity): Promise<Answer> {
    return (await this.#sendInLine([call], signal, onLife, identity))[0] as Answer;
  }

  /** A member takes one read in a request. Equal ones share it, because they have all begun before it. */
  #postReads(...[calls, ...request]: Parameters<Send>): Promise<Answer[]> {
    const timeoutMs = Math.max(...calls.map((call) => call.timeoutMs));
    const sent: { readonly call: Call; readonly answer: Promise<Answer> }[] = [];
    const answerOf = (call: Call): Promise<Answer> => {
      let equal = sent.find((each) => isEqual(each.call, call, 0));
      if (equal === undefined) sent.push((equal = { call, answer: this.#callInLine(call, ...request) }));
      return equal.answer;
    };
    return Promise.all(calls.map((call) => answerOf({ ...call, timeoutMs })));
  }

  /** The body is text, because every framework passes text on, while Fastify refuses bytes without a parser for them. */
  async #post(
    calls: readonly Call[],
    signal: CallSignal,
    onLife?: () => void,
    identity?: Identity,
  ): Promise<readonly Answer[]> {
    // A member takes only one query in `calls`, and the others in `moreQueries`.
    const count = calls[0]?.type === "query" ? 1 : calls.length;
    const batch = {
      caller: this.caller,
      calls: calls.slice(0, count),
      ...(count < calls.length && { moreQueries: calls.slice(1) }),
    };
    const body = toBase64(this.#codec.encode(batch));
    const keepalive = calls[0]?.type === "close";
    const isLarge = body.length > SLOWEST_UPLOAD_BYTES;
    const uploaded = new Interruption();
    const postOnce = async (own: CallSignal, onBytes: () => void): Promise<Answer[]> => {
      const response = await this.#request("/calls", "", "application/octet-stream", {
        signal: own,
        body,
        keepalive,
        identity,
      });
      uploaded.abort(null);
      return this.#answersIn(response, calls.length, onBytes);
    };
    if (onLife !== undefined && isLarge) void this.#accompanyUpload(body.length, uploaded, onLife, identity);
    try {
      return await this.#share.inLine(this.#hedger.send(calls, postOnce, signal, onLife, isLarge), onLife);
    } finally {
      uploaded.abort(null);
    }
  }

  async #answersIn(response: HttpResponse, count: number, onLife: () => void): Promise<Answer[]> {
    try {
      const answers = this.#codec.decode(await bodyOf(response, onLife));
      if (Array.isArray(answers) && answers.length === count) return answers as Answer[];
      throw new Error("the answers don't fit the calls");
    } catch (error) {
      // The calls may have taken effect, and an `EncodingError` would say that they have not.
      throw error instanceof EncodingError
        ? new TransportError(error.message, { cause: error })
        : transportError(error);
    }
  }

  /**
   * Nothing tells a sender how far its upload has come: `fetch` doesn't say, and kernels and proxies swallow megabytes.
   * So an upload counts as moving while the member answers short requests beside it, for as long as the slowest link
   * would need. Each such request gets a whole limit of silence, because it may queue behind the upload.
   *
   * Behind a balancer, other members answer those requests. So the first few look for a silent one, which may have got
   * the upload.
   */
  async #accompanyUpload(bytes: number, uploaded: CallSignal, onLife: () => void, identity?: Identity): Promise<void> {
    for (let left = bytes, hellos = BALANCED_MEMBERS; left > 0; left -= SLOWEST_UPLOAD_BYTES, hellos = 1) {
      await pause(SLOWEST_UPLOAD_MS, clientClock, uploaded);
      for (; hellos > 0; hellos -= 1) {
        if (uploaded.aborted || this.#hedger.hasMetSilence) return;
        onLife();
        const [hello] = await Promise.allSettled([this.#post([HELLO], uploaded, undefined, identity)]);
        // A middleware's refusal shows life too. Any other failure may be that of the upload.
        if (
          hello.status === "rejected" &&
          !(hello.reason instanceof UnsentError || hello.reason instanceof AccessError)
        )
          return;
      }
      onLife();
    }
  }

  async #stream(subscriber: Subscriber<Uint8Array | null>, responding: Promise<HttpResponse>): Promise<never> {
    const response = await responding;
    let frames = 0;
    const framesOf = frameSplitter(MAX_BODY_BYTES);
    try {
      await response.read((chunk) => {
        for (const frame of framesOf(chunk)) {
          if (++frames === 1) this.#share.check();
          subscriber.next(frame);
        }
        if (chunk.at(-1) !== LINE_FEED) subscriber.next(null);
      });
    } catch (error) {
      throw transportError(error);
    }
    throw new TransportError("the stream has ended");
  }

  async #requestStream(signal: CallSignal, identity?: Identity, following?: Following): Promise<HttpResponse> {
    const query = `?${new URLSearchParams({ ...this.caller }).toString()}`;
    const body = following && toBase64(this.#codec.encode(following));
    try {
      return await this.#request("/stream", query, "text/event-stream", { signal, body, identity });
    } catch (error) {
      if (body === undefined || !isOnlyView(following) || signal.aborted || error instanceof UnsentError) throw error;
      // A CSRF middleware refuses a POST. A GET brings the same view, although all of it.
      return this.#requestStream(signal, identity);
    }
  }

  /** Resolves with a successful response of the given type. */
  async #request(path: string, query: string, type: string, outgoing: Outgoing): Promise<HttpResponse> {
    const { signal, body, identity } = outgoing;
    const bearer = identity?.bearer;
    const isStranger = bearer?.user === undefined;
    const limited = bearer && (!isStranger || this.#rests.has(bearer)) ? bearer : this;
    const leftMs = (this.#rests.get(limited)?.[path]?.until ?? -Infinity) - clientClock.now();
    if (leftMs > 0 && leftMs <= AWAITED_REST_MS) await pause(leftMs + 1, clientClock, signal);
    const rest = this.#rests.get(limited)?.[path];
    if (rest !== undefined && clientClock.now() < rest.until) throw new CallerError(rest.reason);
    const response = await this.#send(this.name + path + query, outgoing);
    if (response.status === 200 && response.header("content-type").startsWith(type)) return response;
    const { error, restMs } = await refusalOf(response, this.name, body?.length ?? 0);
    const impose = (on: object, ms: number): unknown =>
      this.#rests.set(on, { ...this.#rests.get(on), [path]: { until: clientClock.now() + ms, reason: error.message } });
    if (restMs > 0 && isStranger) impose(this, Math.min(restMs, STRANGERS_REST_MS));
    if (restMs > 0) impose(bearer ?? this, restMs);
    throw error;
  }

  async #send(url: string, { identity, ...options }: Outgoing): Promise<HttpResponse> {
    const omitsCookies = identity?.source === "option";
    if (!omitsCookies) this.#latest = identity;
    // The header makes a browser ask the member before a foreign page may send anything.
    const headers = { ...identity?.headers, "Rxraft-Protocol": String(PROTOCOL) };
    if (this.#needsNewConnection && this.open === undefined) closeIdleConnections(url);
    this.#needsNewConnection = false;
    const start = (): Promise<HttpResponse> =>
      request(url, { headers, hasCookies: identity?.hasCookies ?? true, omitsCookies, ...options }, this.open);
    try {
      return await (identity?.context?.runInAsyncScope(start) ?? withoutContext(start));
    } catch (error) {
      if (options.signal.aborted && options.body !== undefined) this.#share.check(); // perhaps it has waited for a connection
      throw transportError(error, foreignPageAdvice(this.name));
    }
  }
}
