/** What a failed request means. The response may come from a member, from a proxy, or from another program. */
import { AccessError, CommandTooLargeError, messageOf, RaftError, TransportError } from "../../base/errors.js";
import { isMemberFailure } from "../member/failure-codes.js";
import { misconfigured } from "../member/wire-errors.js";
import { bodyOf, type HttpResponse } from "./http.js";
import { CallerError, HandlerError, NoStoreError, UnsentError } from "./link-errors.js";
import { DEFAULT_LIMITER_REST_MS, MAX_LIMITER_REST_MS, MAX_OUTAGE_REST_MS } from "./tuning.js";

/** An answer other than the expected one. */
export interface Refusal {
  readonly error: RaftError;
  /** For how long the server wants no further request. */
  readonly restMs: number;
}

const UNSENT = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN"];

/** The error of a request that has got no response, or only a part of one. */
export function transportError(error: unknown, advice = ""): RaftError {
  if (error instanceof RaftError) return error;
  // `fetch` may say only that it has failed, and have the reason in `cause`.
  const cause = (error as Error | undefined)?.cause ?? error;
  const { code = "" } = Object(cause) as { readonly code?: string };
  return new (UNSENT.includes(code) ? UnsentError : TransportError)((messageOf(cause) || code) + advice, { cause });
}

export async function refusalOf(response: HttpResponse, url: string, bodyBytes: number): Promise<Refusal> {
  const { status } = response;
  const { code, message: said } = await problemIn(response);
  const message = typeof said === "string" ? said : `status ${status}`;
  if (status === 429) {
    const restMs = restOf(response, MAX_LIMITER_REST_MS) || DEFAULT_LIMITER_REST_MS;
    const text = `${message}: too many requests, so the next one waits for ${Math.ceil(restMs / 1_000)} s`;
    return { error: new CallerError(text), restMs };
  }
  // A member's own 503 concerns that member, and a balancer may lead the next request to another.
  const restMs = status === 503 && !isMemberFailure(code) ? restOf(response, MAX_OUTAGE_REST_MS) : 0;
  return { error: errorOf(status, code, message, url, bodyBytes), restMs };
}

function errorOf(status: number, code: unknown, message: string, url: string, bodyBytes: number): RaftError {
  if (status === 401 || status === 403)
    return new AccessError(status === 401 ? "unauthorized" : "forbidden", `${url}: ${message}`);
  if (status === 413) {
    const text = `${url} or a proxy before it refuses a request of ${bodyBytes} bytes (${message}); split the action, or raise that limit`;
    return Object.assign(new CommandTooLargeError(bodyBytes, NaN), { message: text });
  }
  if (status === 500) return new HandlerError(message);
  if (status > 500 || status === 408) return new TransportError(message);
  if (code === "no_state" || code === "no_locks") return misconfigured(`${url}: ${message}`);
  const what =
    status === 0 || (status >= 300 && status < 400)
      ? "it redirects"
      : status < 300
        ? "it sends something else"
        : message;
  const ofService = `${new URL(url).origin}/store`;
  const advice = url === ofService ? "" : `; for rxraft serve, connect to ${ofService} with \`state: false\``;
  return new NoStoreError(url, what, `give the URL at which storeHandler is mounted${advice}`);
}

/** `Retry-After` has seconds or a date. The date is one of the server's clock. */
function restOf(response: HttpResponse, maxMs: number): number {
  const text = response.header("retry-after");
  const now = Date.parse(response.header("date")) || Date.now();
  const ms = /^\d+(\.\d+)?$/.test(text) ? 1_000 * Number(text) : Date.parse(text) - now;
  return ms > 0 ? Math.min(ms, maxMs) : 0;
}

async function problemIn(response: HttpResponse): Promise<{ readonly code?: unknown; readonly message?: unknown }> {
  if (!response.header("content-type").includes("json")) return (response.cancel(), {});
  try {
    const text = new TextDecoder().decode(await bodyOf(response));
    return { ...(JSON.parse(text) as { readonly error?: object }).error };
  } catch {
    return {};
  }
}
