import { isObservable } from "rxjs";
import { JobError } from "../../base/errors.js";
import { classify, completion, isSubscription, iterate } from "../jobs/job-result.js";

/**
 * Waits for the work that a consumer has returned. Work that nobody waits for would count as delivered, so this also
 * knows the usual slips: the promises of `batch.map(async …)`, and an Observable from an async function.
 */
export async function whenConsumed(returned: unknown, signal: AbortSignal): Promise<void> {
  const result = classify(returned);
  if (result.kind === "observable") return completion(result.values, signal);
  if (result.kind === "iterator") return iterate(result.iterable, signal);
  const value: unknown = await returned;
  if (isObservable(value)) return completion(value, signal);
  if (Array.isArray(value)) return whenAllConsumed(value, signal);
  if (!isSubscription(value)) return;
  value.unsubscribe();
  throw new JobError(
    "badResult",
    "the consumer of a pipe has returned a Subscription, which doesn't tell whether the batch has failed; return the Observable, and don't subscribe to it",
  );
}

/** The next attempt must not overlap with this one, so an error waits for the other parts. */
async function whenAllConsumed(parts: readonly unknown[], signal: AbortSignal): Promise<void> {
  const works = parts.filter((part) => isObservable(part) || classify(part).kind === "promise");
  const outcomes = await Promise.allSettled(works.map((work) => whenConsumed(work, signal)));
  for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
}
