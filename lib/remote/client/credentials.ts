/** What a client adds to each request: its token, and the application's own headers. */
import { type ConfigProblem, messageOf } from "../../base/errors.js";
import { kindOf } from "../../base/codec/plain-data.js";
import type { Identity } from "../member/protocol.js";
import { misconfigured } from "../member/wire-errors.js";
import { type Identify, UnsentError } from "./links.js";
import { clientClock } from "./page.js";

/** A value, or a function that returns the current one. The function is called for each attempt at a call. */
type Current<T> = T | (() => T | null | undefined | Promise<T | null | undefined>);

type HeaderValues = Readonly<Record<string, string | null | undefined>>;

export interface Credentials {
  /**
   * Sent as `Authorization: Bearer <token>`. Without it, a page sends its cookies. A function is called for each attempt
   * at a call, in the async context of its caller. So on a server, it may return the token of the current visitor.
   */
  readonly token?: Current<string> | undefined;
  /**
   * Further headers of every request, such as a CSRF token. A function is called like that of `token`. A header whose value
   * is null or undefined is left out.
   */
  readonly headers?: Current<HeaderValues> | undefined;
}

const FUNCTION_MS = 5_000;
/** The memory for credentials that are recognised. Before an action, a member must name the user of all others. */
const KNOWN_BYTES = { all: 4 << 20, besideEach: 256 };
const TOKEN_RULE = "the text of a token, without `Bearer`, spaces and line breaks";
const HEADERS_RULE =
  "a plain object with a line of ASCII text for each header, except Rxraft-Protocol, those that describe the body, and Authorization beside `token`";
/** These differ for each call, and would keep all calls from travelling together. */
const TRACING_HEADER = /^((x-)?(request|correlation)-id|trace(parent|state)|sentry-trace|x-amzn-trace-id)$/i;
const OWN_HEADER = /^(rxraft-protocol|content-(type|length|encoding)|transfer-encoding|accept-encoding)$/i;

/** The values are secrets, so no problem shows them. */
export function credentialProblems({ token, headers }: Credentials): ConfigProblem[] {
  const problemOf = (option: string, value: unknown, isRight: boolean, rule: string): ConfigProblem[] =>
    isRight || value === undefined || typeof value === "function"
      ? []
      : [{ option, value: "(hidden)", allowed: `${rule}, or a function that returns one` }];
  return [
    ...problemOf("token", token, isToken(token), TOKEN_RULE),
    ...problemOf("headers", headers, areHeaders(headers, token !== undefined), HEADERS_RULE),
  ];
}

/** Returns the function that tells the credentials of whoever calls it. */
export function identifier(credentials: Credentials): Identify {
  const hasCookies = credentials.token === undefined;
  const known = new Map<string, Identity>();
  let bytes = 0;
  const identityOf = (token: unknown, given: unknown): Identity => {
    const headers = headersOf(token ?? null, given ?? {}, !hasCookies);
    const key = JSON.stringify(Object.entries(headers).filter(([name]) => !TRACING_HEADER.test(name)));
    if (bytes > KNOWN_BYTES.all) {
      known.clear();
      bytes = 0;
    }
    if (!known.has(key)) {
      bytes += KNOWN_BYTES.besideEach + 2 * key.length;
      known.set(key, { headers, hasCookies });
    }
    return Object.assign(known.get(key) as Identity, { headers });
  };
  const { token, headers } = credentials;
  if (typeof token === "function" || typeof headers === "function")
    return async () =>
      identityOf(
        typeof token === "function" ? await currentOf("token", credentials) : token,
        await currentOf("headers", credentials),
      );
  // A program may change its object of headers later.
  const fixed = headers === undefined ? identityOf(token, headers) : null;
  return () => fixed ?? identityOf(token, headers);
}

/** @throws {ConfigError} if a function has returned nonsense. */
function headersOf(token: unknown, headers: unknown, hasToken: boolean): Record<string, string> {
  if (token !== null && !isToken(token))
    throw misconfigured("the function `token` has returned no token; return its text, without `Bearer` and spaces");
  if (!areHeaders(headers, hasToken)) throw misconfigured(`the function \`headers\` must return ${HEADERS_RULE}`);
  const given = Object.entries(headers).filter((entry): entry is [string, string] => typeof entry[1] === "string");
  return { ...Object.fromEntries(given), ...(token !== null && { Authorization: `Bearer ${token}` }) };
}

async function currentOf(option: keyof Credentials, credentials: Credentials): Promise<unknown> {
  const value = credentials[option];
  try {
    return typeof value === "function" ? await inTime(value()) : value;
  } catch (cause) {
    throw new UnsentError(`the function \`${option}\` has failed: ${messageOf(cause)}`, { cause });
  }
}

/** Actions keep their order, so a value that never comes would hold up all later ones. */
function inTime(value: unknown): unknown {
  if (typeof value !== "object") return value;
  return new Promise((resolve, reject) => {
    const cancel = clientClock.schedule(FUNCTION_MS, () => reject(new Error(`no answer within ${FUNCTION_MS} ms`)));
    Promise.resolve(value).finally(cancel).then(resolve, reject);
  });
}

function isToken(value: unknown): value is string {
  return typeof value === "string" && /^[\x21-\x7e]+$/.test(value);
}

function areHeaders(headers: unknown, hasToken: boolean): headers is HeaderValues {
  const isName = (name: string): boolean =>
    /^[\w!#$%&'*+.^`|~-]+$/.test(name) && !OWN_HEADER.test(name) && !(hasToken && /^authorization$/i.test(name));
  const isValue = (value: unknown): boolean => typeof value === "string" && /^[\t\x20-\x7e]*$/.test(value);
  return (
    kindOf(headers) === "object" &&
    Object.entries(headers as object).every(([name, value]) => isName(name) && isValue(value ?? ""))
  );
}
