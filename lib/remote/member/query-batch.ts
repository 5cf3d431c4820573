import { judge } from "../../base/retry-rules.js";
import type { Served } from "../../store/store.js";
import { type AnswersParts, failureOf } from "./answers.js";
import type { QueryCall } from "./protocol.js";

/**
 * A batch ends with the query that reaches one of these limits. So its answers need little more memory than a single
 * one, those that are ready leave soon, and other users get their turn.
 */
const BATCH = { bytes: 256 << 10, ms: 20 };

export type QueryOutcome = { readonly frame: Uint8Array } | { readonly error: unknown };

/** False if the query is stale, and this member's state is new enough for it. */
export function needsRead({ minIndex, maxStalenessMs }: QueryCall, served: Served<unknown, unknown>): boolean {
  return minIndex === undefined || served.shown.value.index < minIndex || !served.isReadable(maxStalenessMs);
}

/** Runs the first queries of a batch, and at least one. */
export function runBatch(queries: readonly QueryCall[], user: string, parts: AnswersParts): QueryOutcome[] {
  const outcomes: QueryOutcome[] = [];
  const deadline = parts.clock.now() + BATCH.ms;
  let bytes = 0;
  for (const query of queries) {
    const outcome = outcomeOf(query, user, parts);
    outcomes.push(outcome);
    bytes += "frame" in outcome ? outcome.frame.length : 0;
    if (bytes >= BATCH.bytes || parts.clock.now() >= deadline) break;
  }
  return outcomes;
}

function outcomeOf(query: QueryCall, user: string, parts: AnswersParts): QueryOutcome {
  try {
    return parts.views.update(() => parts.runner.run(query, user));
  } catch (error) {
    return { error: judge(error) === "again" ? error : failureOf(query.name, error, parts) };
  }
}
