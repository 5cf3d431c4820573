/** Checks the JSON body of an administrative request. */
import { type Checked, checked, collectProblems, type Rule, type Rules, whole } from "../../base/check.js";
import { type ConfigProblem, describeProblem, messageOf } from "../../base/errors.js";
import { decodeExactly } from "../../base/text.js";
import { isRecord } from "../../core/is-record.js";
import { HttpProblem } from "./exchange.js";
import { cut } from "./inspect/excerpt.js";

export type Fields = Readonly<Record<string, unknown>>;

export const TIME_LIMIT = whole({ min: 1, max: 86_400_000 }, undefined);
/** A problem quotes the wrong value, which may be as long as the body. */
const MAX_PROBLEM_LENGTH = 300;

/** Parses a JSON object. An empty body means an empty object. @throws {HttpProblem} 400 */
export function parseBody(bytes: Uint8Array): Fields {
  if (bytes.length === 0) return {};
  let value: unknown;
  try {
    value = JSON.parse(decodeExactly(bytes));
  } catch (error) {
    throw new HttpProblem(400, "invalid_json", `the body is not JSON: ${messageOf(error)}`);
  }
  if (!isRecord(value)) throw new HttpProblem(400, "bad_request", "the body is not a JSON object");
  return value;
}

/**
 * Checks the fields of a body as `checked` checks options, and returns them with their defaults.
 * @param required the fields that have no default.
 * @param otherProblems to be reported in the same answer.
 * @throws {HttpProblem} 400 with a list of all mistakes.
 */
export function checkedBody<R extends Rules>(
  body: Fields,
  rules: R,
  required: readonly (keyof R & string)[] = [],
  otherProblems: readonly ConfigProblem[] = [],
): Checked<R> {
  const found: ConfigProblem[] = [];
  const fields = collectProblems(found, () => checked(body, rules, otherProblems));
  const problems = found.map(describeProblem);
  for (const name of required)
    if (!(name in body)) problems.push(`${name} is missing; allowed: ${(rules[name] as Rule<unknown>).allowed}`);
  if (fields === null || problems.length > 0) throw badBody(problems);
  return fields;
}

export function badBody(sentences: readonly string[]): HttpProblem {
  const problems = sentences.map((sentence) => cut(sentence, MAX_PROBLEM_LENGTH));
  return new HttpProblem(400, "bad_request", problems.join("; "), {}, { problems });
}
