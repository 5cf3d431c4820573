import { pathText } from "../../base/codec/path.js";
import { MAX_DEPTH } from "../../base/codec/plain-data.js";
import type { Request, Survey } from "./messages.js";
import { POSITIONS, type Steps } from "./sample.js";

type SurveyRequest = Extract<Request, { type: "survey" }>;

const EVERYTHING = { type: "survey", low: 0, high: POSITIONS - 1 } as const;
/** Each survey divides the range by eight, so samples that play by the rules need at most 17 for each level. */
const MAX_SURVEYS = 20 * MAX_DEPTH;
const MAX_PATH_LENGTH = 400;

/**
 * Finds the first path at which samples differ. Yields requests, and takes the surveys of all samples. At each level, it
 * narrows the children down to the first part whose sums differ, until one child is left. So no message is large, and
 * none has a value. If it gets fewer than two surveys, it returns the path so far.
 */
export function* searchPath(): Generator<SurveyRequest, string, readonly Survey[]> {
  const keys: string[] = [];
  let request: SurveyRequest = { ...EVERYTHING, enter: null };
  for (let count = 0; count < MAX_SURVEYS; count += 1) {
    const surveys = yield request;
    if (surveys.length > 1 && new Set(surveys.map(({ ofState }) => ofState)).size === 1) return "timers";
    const key = surveys.find((survey) => survey.key !== null)?.key ?? null;
    if (key !== null && pathText([...keys, key]).length > MAX_PATH_LENGTH) break;
    if (key !== null) keys.push(key);
    const range = firstDifferingRange(surveys);
    if (range === null) break;
    request =
      range.low === range.high ? { ...EVERYTHING, enter: range.low } : { type: "survey", enter: null, ...range };
  }
  return pathText(keys);
}

function firstDifferingRange([first, ...others]: readonly Survey[]): { low: number; high: number } | null {
  if (first === undefined || others.some(({ kind }) => kind !== first.kind)) return null;
  const at = first.parts.findIndex((part, i) => others.some(({ parts }) => parts[i]?.sum !== part?.sum));
  const parts = [first, ...others].flatMap((survey) => survey.parts[at] ?? []);
  if (parts.length === 0) return null;
  return { low: Math.min(...parts.map((part) => part.first)), high: Math.max(...parts.map((part) => part.last)) };
}

/** Does all steps at once. */
export function finished<T>(steps: Steps<T>): T {
  for (;;) {
    const step = steps.next();
    if (step.done === true) return step.value;
  }
}
