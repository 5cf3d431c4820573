import { JobError } from "../../base/errors.js";
import { classify, completion, isLazyWork, isSubscription } from "../jobs/job-result.js";

const MAX_DEPTH = 4;

/**
 * Waits for the work that a consumer has returned. Work that nobody waits for would count as delivered, so this also
 * knows the usual slips: the promises of `batch.map(async …)`, and an Observable from an async function.
 */
export async function whenConsumed(returned: unknown, signal: AbortSignal): Promise<void> {
  const result = classify(returned);
  if (result.kind === "observable") return completion(result.values, signal);
  if (result.kind === "iterator") return whenIterated(result.iterable, signal);
  const value: unknown = await returned;
  if (isLazyWork(value)) return whenConsumed(value, signal);
  if (Array.isArray(value)) return whenAllConsumed(value, signal);
  if (!isSubscription(value)) return;
  value.unsubscribe();
  throw new JobError(
    "badResult",
    "the consumer of a pipe has returned a Subscription, which doesn't tell whether the batch has failed; return the Observable, and don't subscribe to it",
  );
}

async function whenIterated(parts: Iterable<unknown> | AsyncIterable<unknown>, signal: AbortSignal): Promise<void> {
  for await (const part of parts) {
    await whenAllConsumed([part], signal);
    signal.throwIfAborted();
  }
}

/** The next attempt must not overlap with this one, so an error waits for the other parts. */
async function whenAllConsumed(parts: readonly unknown[], signal: AbortSignal): Promise<void> {
  const works = parts.flat(MAX_DEPTH).filter((part) => isLazyWork(part) || classify(part).kind === "promise");
  const outcomes = await Promise.allSettled(works.map((work) => whenConsumed(work, signal)));
  for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
}
