// Like client-cases.mjs, against busy-member.mjs: what a client learns of an overload.
import assert from "node:assert/strict";
import { filter, firstValueFrom, interval, mergeMap, timeout } from "rxjs";
import { PATIENCE_MS } from "./common.mjs";

/** Twice what the member can apply. */
const WRITE_EVERY_MS = 25;
const TIMEOUT_MS = 2000;
const TIMEOUTS = ["RAFT_TIMEOUT", "RAFT_PROPOSAL_INDETERMINATE"];

export const OF_AN_OVERLOAD = {
  async "a refused action has retryAfterMs and no effect, and a watch shows the overload"({ own, port }) {
    const store = await own.open({ state: false });
    await store.dispatch("first");
    const watch = own.watchCluster([`http://127.0.0.1:${port}/raft`], { since: "start" });
    const shed = watch.events.pipe(filter(({ type }) => type === "WritesShed"));
    const listed = watch.metrics.pipe(
      mergeMap(({ members }) => members.a?.metrics?.problems ?? []),
      filter(({ code }) => code === "overloaded"),
    );
    const refusals = interval(WRITE_EVERY_MS).pipe(
      mergeMap((action) => refusalOf(store, action)),
      filter((refusal) => refusal !== null),
    );
    const [{ action, error }, event, problem] = await Promise.all(
      [refusals, shed, listed].map((stream) => firstValueFrom(stream.pipe(timeout(PATIENCE_MS)))),
    );
    assert.deepEqual(
      [error instanceof own.OverloadedError, error.suggestedStatus, event.count > 0, problem.subject],
      [true, 503, true, "a"],
    );
    assert.ok(error.retryAfterMs > 0 && error.retryAfterMs <= TIMEOUT_MS, `retryAfterMs is ${error.retryAfterMs}`);
    assert.equal((await store.read()).includes(action), false, "the refused action has taken effect");
    await store.dispatch("retry", { key: `order/${action}` });
  },
};

/** Returns null if the action is acknowledged or times out, as some do before an overload begins. */
async function refusalOf(store, action) {
  try {
    await store.dispatch(action, { key: `order/${action}`, timeoutMs: TIMEOUT_MS });
  } catch (error) {
    if (error.code === "RAFT_OVERLOADED") return { action, error };
    if (!TIMEOUTS.includes(error.code)) throw error;
  }
  return null;
}
