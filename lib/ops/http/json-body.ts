/** Checks the JSON body of an administrative request. */
import { messageOf } from "../../base/errors.js";
import { encodingOf } from "../../base/text.js";
import { isRecord } from "../../core/is-record.js";
import { HttpProblem } from "./exchange.js";

export type Fields = Readonly<Record<string, unknown>>;

/** Parses a JSON object. An empty body means an empty object. @throws {HttpProblem} 400 */
export function parseBody(bytes: Uint8Array): Fields {
  if (bytes.length === 0) return {};
  let value: unknown;
  try {
    value = JSON.parse(new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes));
  } catch (error) {
    const reason = messageOf(error);
    throw new HttpProblem(400, "invalid_json", `the body is not JSON: ${reason}`);
  }
  if (!isRecord(value)) throw new HttpProblem(400, "bad_request", `the body is ${show(value)}; send a JSON object`);
  return value;
}

/** Adds a sentence to `problems` for each mistake in `value`. `at` is the path of the value in the body. */
export type Check = (at: string, value: unknown, problems: string[]) => void;

/**
 * Checks every field of a body, and returns the body.
 * @param whenEmpty if given, an empty body is refused with this message. A body with only `expected` or `force` counts
 * as empty.
 * @throws {HttpProblem} 400 with a list of all mistakes.
 */
export function checked(body: Fields, checks: Readonly<Record<string, Check>>, whenEmpty?: string): Fields {
  const problems: string[] = [];
  checkFields("", body, checks, problems);
  if (whenEmpty !== undefined && Object.keys(body).every((name) => name === "expected" || name === "force"))
    problems.push(whenEmpty);
  if (problems.length > 0) throw new HttpProblem(400, "bad_request", problems.join("; "), {}, { problems });
  return body;
}

export function checkFields(
  at: string,
  value: Fields,
  checks: Readonly<Record<string, Check>>,
  problems: string[],
): void {
  for (const [name, field] of Object.entries(value)) {
    const check = Object.hasOwn(checks, name) ? checks[name] : undefined;
    if (check !== undefined) check(`${at}${name}`, field, problems);
    else problems.push(`${at}${name} is unknown; allowed: ${Object.keys(checks).join(", ") || "no fields"}`);
  }
}

/** Makes a check. `allowed` describes the values for which `isAllowed` returns true. */
export function allow(allowed: string, isAllowed: (value: unknown) => boolean): Check {
  return (at, value, problems) => {
    if (!isAllowed(value)) problems.push(`${at} is ${show(value)}; allowed: ${allowed}`);
  };
}

export const flag = allow("true or false", (value) => typeof value === "boolean");

const MAX_TIMEOUT_MS = 86_400_000;
export const timeLimit = allow(
  `an integer from 1 to ${MAX_TIMEOUT_MS}`,
  (value) => Number.isInteger(value) && Number(value) >= 1 && Number(value) <= MAX_TIMEOUT_MS,
);

export function show(value: unknown): string {
  // No more values than this can be seen, and a deeply nested body would overflow the stack.
  let values = 60;
  const text = JSON.stringify(value, (_, each: unknown) => (values-- > 0 ? each : null)) ?? "nothing";
  return text.length > 60 ? `${text.slice(0, 57)}…` : text;
}
