import type { CallSignal } from "../../base/ports.js";
import type { Answer, Identity, QueryCall } from "../member/protocol.js";
import { type BatchClock, Batcher, type Send } from "./batcher.js";
import { isPage } from "./page.js";
import { FIRST_QUERY_REQUESTS, FURTHER_QUERY_REQUESTS, FURTHER_QUERY_REQUESTS_IN_PAGE } from "./tuning.js";

/**
 * Lets the queries of a link travel together. A batch shares one read, which the member begins when the batch arrives.
 * No query joins a batch that has left, so that read begins after each of its queries was called.
 *
 * A member answers only the first queries of a batch if they are large or slow. The rest then travels side by side,
 * in batches of the size that the member has answered.
 */
export function queryBatcher(
  send: Send,
  clock?: BatchClock,
): (call: QueryCall, signal: CallSignal, onLife?: () => void, identity?: Identity) => Promise<Answer> {
  /** Two for each consistency, because a whole batch waits if one of its queries needs a read. */
  const batchers: Batchers[] = [];
  return async (call, signal, onLife, identity) => {
    const kind = call.minIndex === undefined ? 0 : call.maxStalenessMs === undefined ? 1 : 2;
    const { first, rest } = (batchers[kind] ??= batchersOf(send, clock));
    for (let batcher = first; ; batcher = rest) {
      const answer = await batcher.add(call, signal, onLife, identity);
      if (isAnswered(answer)) return answer;
    }
  };
}

type Batchers = Readonly<Record<"first" | "rest", Batcher>>;

function batchersOf(send: Send, clock?: BatchClock): Batchers {
  const measuring: Send = async (calls, ...request) => {
    const answers = await send(calls, ...request);
    const { length } = answers.filter(isAnswered);
    if (length < calls.length) rest.maxCalls = length;
    return answers;
  };
  const rest = new Batcher(
    isPage() ? FURTHER_QUERY_REQUESTS_IN_PAGE : FURTHER_QUERY_REQUESTS,
    measuring,
    undefined,
    clock,
  );
  return { first: new Batcher(FIRST_QUERY_REQUESTS, measuring, undefined, clock), rest };
}

function isAnswered(answer: Answer): boolean {
  return "error" in answer || answer.value !== null;
}
