import { createParser } from "eventsource-parser";
import { Observable, type Subscriber } from "rxjs";
import { fromBase64, toBase64 } from "../base/base64.js";
import { Interruption } from "../base/call.js";
import { concatBytes } from "../base/chunks.js";
import { AccessError, CommandTooLargeError, messageOf, RaftError, TransportError } from "../base/errors.js";
import { type CallSignal, systemClock } from "../base/ports.js";
import { pause } from "../base/waits.js";
import { msgpackCodec } from "../codec/index.js";
import { type Answer, type Call, type Caller, type Link, PROTOCOL } from "../remote/protocol.js";
import { misconfigured } from "../remote/wire-errors.js";
import { Batcher } from "./batcher.js";
import { type HttpResponse, type OpenRequest, request } from "./http.js";
import { UnsentError } from "./links.js";
import { foreignPageAdvice, isPage, isPageHidden } from "./page.js";
import { isToken, type Token } from "./token.js";

const TOKEN_MS = 5_000;
/** Base64 of the largest view that a member can be set to send. */
const MAX_FRAME_CHARACTERS = 96 << 20;
/** A browser has six connections to a server, for all its tabs. So a page keeps few of them waiting for locks. */
const MAX_PAGE_WAITS = 2;
const PAGE_POLL_MS = 500;
const UNSENT = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN"];

/** The way to a `storeHandler`: calls are POSTs, and the stream is server-sent events. Both carry MessagePack. */
export class HttpLink implements Link {
  readonly frames = new Observable<Uint8Array | null>((subscriber) => {
    const ended = new Interruption();
    this.stream(subscriber, ended).catch((error: unknown) => subscriber.error(error));
    return () => ended.abort(null);
  });
  private readonly codec = msgpackCodec<unknown>();
  /** One request at a time, so that actions keep their order. Locks don't wait for them. */
  private readonly actions = new Batcher(1, (calls, signal) => this.post(calls, signal));
  private readonly locks = new Batcher(2, (calls, signal) => this.post(calls, signal));
  /** A member holds renewals back to merge them, and a release must not wait for that. A page has few connections. */
  private readonly renewals = isPage() ? this.locks : new Batcher(2, (calls, signal) => this.post(calls, signal));
  private waits = 0;

  /**
   * @param name the URL of the handler, without a slash at its end.
   * @param open starts each request, in place of the usual way.
   */
  constructor(
    readonly name: string,
    private readonly caller: Caller,
    private readonly token: Token | undefined,
    private readonly open?: OpenRequest,
  ) {}

  call(call: Call, signal: CallSignal): Promise<Answer> {
    if (call.type === "dispatch") return this.actions.add(call, signal);
    if (call.type === "claim" && call.token !== undefined) return this.renewals.add(call, signal);
    if (call.type === "claim" || call.type === "release") return this.locks.add(call, signal);
    return call.type === "wait" ? this.wait(call, signal) : this.callAlone(call, signal);
  }

  private async wait(call: Call & { readonly type: "wait" }, signal: CallSignal): Promise<Answer> {
    if (isPage() && (isPageHidden() || this.waits >= MAX_PAGE_WAITS)) {
      await pause(Math.min(PAGE_POLL_MS, call.waitMs), systemClock, signal);
      return this.locks.add({ ...call, waitMs: 0 }, signal);
    }
    this.waits += 1;
    return this.callAlone(call, signal).finally(() => (this.waits -= 1));
  }

  private async callAlone(call: Call, signal: CallSignal): Promise<Answer> {
    return (await this.post([call], signal))[0] as Answer; // `post` checks the number of answers
  }

  /** The body is text, because every framework passes text on, while Fastify refuses bytes without a parser for them. */
  private async post(calls: readonly Call[], signal: CallSignal): Promise<readonly Answer[]> {
    const body = toBase64(this.codec.encode({ caller: this.caller, calls }));
    const response = await this.request("/calls", "application/octet-stream", signal, body);
    try {
      const answers = this.codec.decode(await bodyOf(response));
      if (Array.isArray(answers) && answers.length === calls.length) return answers as Answer[];
      throw new Error("the answers don't fit the calls");
    } catch (error) {
      throw transportError(error);
    }
  }

  private async stream(subscriber: Subscriber<Uint8Array | null>, signal: CallSignal): Promise<never> {
    const query = new URLSearchParams({ ...this.caller }).toString();
    const response = await this.request(`/stream?${query}`, "text/event-stream", signal);
    const parser = createParser({
      maxBufferSize: MAX_FRAME_CHARACTERS,
      onEvent: ({ data }) => subscriber.next(fromBase64(data)),
      onError: (error) => subscriber.error(transportError(error)),
    });
    const text = new TextDecoder();
    try {
      await response.read((chunk) => {
        const characters = text.decode(chunk);
        parser.feed(characters);
        if (!characters.endsWith("\n\n")) subscriber.next(null);
      });
    } catch (error) {
      throw transportError(error);
    }
    throw new TransportError("the stream has ended");
  }

  /** Resolves with a successful response of the given type. */
  private async request(path: string, type: string, signal: CallSignal, body?: string): Promise<HttpResponse> {
    const token = await this.currentToken();
    // The header makes a browser ask the member before a foreign page may send anything.
    const headers = { "Rxraft-Protocol": String(PROTOCOL), ...(token && { Authorization: `Bearer ${token}` }) };
    let response: HttpResponse;
    try {
      response = await request(
        this.name + path,
        { headers, body, hasCookies: this.token === undefined, signal },
        this.open,
      );
    } catch (error) {
      throw transportError(error, foreignPageAdvice(this.name));
    }
    if (response.status === 200 && response.type.startsWith(type)) return response;
    throw await errorOf(response, this.name, body?.length ?? 0);
  }

  private async currentToken(): Promise<string | null | undefined> {
    let token: unknown;
    try {
      token = typeof this.token === "function" ? await inTime(this.token()) : this.token;
    } catch (cause) {
      throw new UnsentError(`the function \`token\` has failed: ${messageOf(cause)}`, { cause });
    }
    if (token === null || token === undefined || isToken(token)) return token;
    throw misconfigured("the function `token` has returned no token; return its text, without `Bearer` and spaces");
  }
}

/** Batches wait for each other, so a token that never comes would hold up all later calls. */
function inTime(token: unknown): unknown {
  if (typeof token !== "object") return token;
  return new Promise((resolve, reject) => {
    const cancel = systemClock.schedule(TOKEN_MS, () => reject(new Error(`no answer within ${TOKEN_MS} ms`)));
    Promise.resolve(token).finally(cancel).then(resolve, reject);
  });
}

async function bodyOf(response: HttpResponse): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  await response.read((chunk) => chunks.push(chunk));
  return concatBytes(chunks);
}

function transportError(error: unknown, advice = ""): RaftError {
  if (error instanceof RaftError) return error;
  // `fetch` may say only that it has failed, and have the reason in `cause`.
  const cause = (error as Error | undefined)?.cause ?? error;
  const { code = "" } = Object(cause) as { readonly code?: string };
  return new (UNSENT.includes(code) ? UnsentError : TransportError)((messageOf(cause) || code) + advice, { cause });
}

async function errorOf(response: HttpResponse, url: string, bodyBytes: number): Promise<RaftError> {
  const { status } = response;
  const { code, message: said } = await problemIn(response);
  const message = typeof said === "string" ? said : `status ${status}`;
  if (status === 401 || status === 403)
    return new AccessError(status === 401 ? "unauthorized" : "forbidden", `${url}: ${message}`);
  if (status === 413) {
    const text = `${url} or a proxy before it refuses a request of ${bodyBytes} bytes (${message}); split the action, or raise that limit`;
    return Object.assign(new CommandTooLargeError(bodyBytes, NaN), { message: text });
  }
  if (status >= 500 || status === 408 || status === 429) return new TransportError(message);
  if (code === "no_state" || code === "no_locks") return misconfigured(`${url}: ${message}`);
  const what =
    status === 0 || (status >= 300 && status < 400)
      ? "it redirects"
      : status < 300
        ? "it sends something else"
        : message;
  const ofService = `${new URL(url).origin}/store`;
  const advice =
    url === ofService
      ? "if this is rxraft serve, upgrade it"
      : `for rxraft serve, connect to ${ofService} with \`state: false\``;
  return misconfigured(
    `${url} does not serve a store (${what}); give the URL at which storeHandler is mounted; ${advice}`,
  );
}

/** The response may come from a proxy or from another program, so its body may have any form. */
async function problemIn(response: HttpResponse): Promise<{ readonly code?: unknown; readonly message?: unknown }> {
  if (!response.type.includes("json")) return (response.cancel(), {});
  try {
    const text = new TextDecoder().decode(await bodyOf(response));
    return { ...(JSON.parse(text) as { readonly error?: object }).error };
  } catch {
    return {};
  }
}
