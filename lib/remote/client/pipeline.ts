import { AccessError, messageOf, TransportError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { type Answer, type Call, type DispatchRequest, REORDER_MS } from "../member/protocol.js";
import type { WaitingCall } from "./batcher.js";
import { CallerError, mayBeOfCaller, UnsentError } from "./link-errors.js";

/** Makes the request for calls with equal credentials, and settles them. */
type Deliver = (calls: readonly WaitingCall[]) => Promise<void>;
type Outcome = { readonly answer: Answer } | { readonly error: unknown };

/**
 * Sends a batch of actions whose credentials differ. Proxies, middleware and `authorize` judge whole requests, so each
 * needs its own. The requests leave side by side, and each action names the previous one, for the members' `ReorderBuffer`.
 *
 * A member returns an action whose predecessor has not come. The rest then goes one by one for as long as the member
 * has waited, so that frequent refusals can at most double the time.
 */
export class Pipeline {
  #ticket = 0;
  #serialUntil = -Infinity;

  constructor(
    private readonly maxRequests: () => number,
    private readonly clock: Pick<Clock, "now">,
  ) {}

  /** Settles the actions in their order, so that they also fail over in it. */
  async send(batch: readonly WaitingCall[], deliver: Deliver): Promise<void> {
    const left = new Set(batch);
    const returned = new Set<WaitingCall>();
    let failure: string | undefined;
    while (left.size > 0 && failure === undefined)
      for (const [waiting, isPipelined, pending] of this.#start(this.#nextRequests(left), deliver)) {
        const outcome = await pending;
        if (isPipelined && "answer" in outcome && this.#noteReturn(outcome.answer)) {
          returned.add(waiting);
          continue;
        }
        failure ??= waiting.signal.aborted ? undefined : linkFailureIn(outcome);
        if (failure !== undefined) rejectUnsent(left, returned, failure, waiting);
        left.delete(waiting);
        if ("answer" in outcome) waiting.resolve(outcome.answer);
        else waiting.reject(returned.has(waiting) ? afterReturn(outcome.error) : outcome.error);
      }
    if (failure !== undefined) rejectUnsent(left, returned, failure);
  }

  /** Groups the first actions by their credentials, and drops those whose callers have gone. */
  #nextRequests(left: Set<WaitingCall>): WaitingCall[][] {
    const max = this.clock.now() < this.#serialUntil ? 1 : this.maxRequests();
    const requests: WaitingCall[][] = [];
    for (const waiting of left) {
      const last = requests.at(-1);
      if (waiting.signal.aborted) left.delete(waiting);
      else if (last && last[0]?.identity?.bearer === waiting.identity?.bearer) last.push(waiting);
      else if (requests.length < max) requests.push([waiting]);
      else break;
    }
    return requests;
  }

  #start(
    requests: readonly WaitingCall[][],
    deliver: Deliver,
  ): [WaitingCall, isPipelined: boolean, Promise<Outcome>][] {
    let after = 0;
    return requests.flatMap((request, position) => {
      const copies: WaitingCall[] = [];
      const started = request.map((waiting): [WaitingCall, boolean, Promise<Outcome>] => {
        const call = { ticket: ++this.#ticket, ...waiting.call, ...(position > 0 && { type: "dispatchAfter", after }) };
        after = (call as DispatchRequest).sequence;
        const outcome = new Promise<Outcome>((settle) =>
          copies.push({
            ...waiting,
            call: call as Call,
            resolve: (answer) => settle({ answer }),
            reject: (error) => settle({ error }),
          }),
        );
        return [waiting, position > 0, outcome];
      });
      void deliver(copies);
      return started;
    });
  }

  /** True if this request had no effect, so that the action must be sent again. */
  #noteReturn(answer: Answer): boolean {
    if (!("value" in answer && answer.value === null)) return false;
    this.#serialUntil = this.clock.now() + REORDER_MS;
    return true;
  }
}

/** Returns the reason if the action will be retried, and other credentials would have fared no better. */
function linkFailureIn(outcome: Outcome): string | undefined {
  if ("error" in outcome)
    return outcome.error instanceof TransportError && !mayBeOfCaller(outcome.error)
      ? messageOf(outcome.error)
      : undefined;
  const { answer } = outcome;
  return "error" in answer && answer.error.name === "TransportError" ? answer.error.message : undefined;
}

/** Lets actions follow a failed one into its next attempt, in place of overtaking it. */
function rejectUnsent(left: Set<WaitingCall>, returned: Set<WaitingCall>, reason: string, before?: WaitingCall): void {
  for (const waiting of left) {
    if (waiting === before) return;
    left.delete(waiting);
    waiting.reject(Object.assign(new UnsentError(reason), { wasReturned: returned.has(waiting) }));
  }
}

function afterReturn(error: unknown): unknown {
  // A token may be good for only one request. The next attempt gets a new one.
  const isOfCaller = error instanceof AccessError || error instanceof CallerError;
  if (!isOfCaller && !(error instanceof UnsentError)) return error;
  return Object.assign(new (isOfCaller ? CallerError : UnsentError)(error.message), { wasReturned: true });
}
