/** What a client adds to each request: its token, and the application's own headers. */
import { type ConfigProblem, messageOf } from "../../base/errors.js";
import { kindOf } from "../../base/codec/plain-data.js";
import { misconfigured } from "../member/wire-errors.js";
import { UnsentError } from "./links.js";
import { clientClock } from "./page.js";

/** A value, or a function that returns the current one. The function is called for every request. */
type Current<T> = T | (() => T | null | undefined | Promise<T | null | undefined>);

type HeaderValues = Readonly<Record<string, string | null | undefined>>;

export interface Credentials {
  /** Sent as `Authorization: Bearer <token>`. A function is called for every request. Without it, a page sends its cookies. */
  readonly token?: Current<string> | undefined;
  /**
   * Further headers of every request, such as a CSRF token. A function is called for every request. A header whose value
   * is null or undefined is left out.
   */
  readonly headers?: Current<HeaderValues> | undefined;
}

const FUNCTION_MS = 5_000;
const TOKEN_RULE = "the text of a token, without `Bearer`, spaces and line breaks";
const HEADERS_RULE =
  "a plain object with a line of ASCII text for each header, except Rxraft-Protocol, those that describe the body, and Authorization beside `token`";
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

/** Returns the headers of the next request. @throws {UnsentError | ConfigError} if a function fails, or returns nonsense. */
export async function headersOf(credentials: Credentials): Promise<Record<string, string>> {
  const token = (await currentOf("token", credentials)) ?? null;
  const headers = (await currentOf("headers", credentials)) ?? {};
  if (token !== null && !isToken(token))
    throw misconfigured("the function `token` has returned no token; return its text, without `Bearer` and spaces");
  if (!areHeaders(headers, credentials.token !== undefined))
    throw misconfigured(`the function \`headers\` must return ${HEADERS_RULE}`);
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

/** Batches wait for each other, so a value that never comes would hold up all later calls. */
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
