import type { CallSignal } from "../../base/ports.js";
import type { Answer, QueryCall } from "../member/protocol.js";
import { type BatchClock, Batcher, type Send } from "./batcher.js";

const MAX_REQUESTS = 4;

/**
 * Lets the queries of a link travel together. A batch shares one read, which the member begins when the batch arrives.
 * No query joins a batch that has left, so that read begins after each of its queries was called.
 */
export function queryBatcher(
  send: Send,
  clock?: BatchClock,
): (call: QueryCall, signal: CallSignal, onLife?: () => void) => Promise<Answer> {
  /** One for each consistency, because a whole batch waits if one of its queries needs a read. */
  const batchers: Batcher[] = [];
  return async (call, signal, onLife) => {
    const kind = call.minIndex === undefined ? 0 : call.maxStalenessMs === undefined ? 1 : 2;
    const batcher = (batchers[kind] ??= new Batcher(MAX_REQUESTS, send, undefined, clock));
    for (;;) {
      // A member before 0.3.0 answers only the first query of a batch. The others then travel alone, side by side.
      const answer =
        ((await batcher.add(call, signal, onLife)) as Answer | undefined) ?? (await send([call], signal, onLife))[0];
      if ((answer as { readonly value?: unknown }).value !== null) return answer as Answer;
    }
  };
}
