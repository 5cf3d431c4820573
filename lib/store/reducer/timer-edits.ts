/** How a migration rewrites the timers and wills that wait, for reducers and for `openDatabase`. */
import type { Codec } from "../../base/ports.js";
import { bytesOf, type Timer, type TimerEdit } from "../coordination/timer-table.js";
import { type Capacity, UserCounts } from "../coordination/user-counts.js";
import { withKind } from "../exceptions.js";
import { synchronous } from "./checked-state.js";

/** Returns the new action of a timer, or null to drop the timer. */
export type RewriteTimer = (action: never, name: string) => unknown;

/**
 * Returns an edit for each timer that `rewrite` changes or drops.
 * @param onChanged gets each new action, and may refuse it.
 * @throws what `rewrite` throws; also if an action is not plain data, or the timers no longer fit.
 */
export function timerEdits(
  timers: Iterable<Timer>,
  capacity: Capacity,
  rewrite: RewriteTimer,
  codec: Codec<unknown>,
  onChanged?: (action: unknown) => void,
): TimerEdit[] {
  const bytes = new UserCounts(capacity);
  const edits: TimerEdit[] = [];
  for (const timer of timers) {
    const old = timer.payload as Uint8Array; // `at` and `whenGone` give each timer one
    const action = codec.decode(old);
    const next = synchronous(rewrite(action as never, timer.name), "it");
    if (next === undefined)
      throw new TypeError("it has returned undefined; return an action, or null to drop the timer");
    if (next === null && action !== null) {
      edits.push([timer.name, null]);
      continue;
    }
    const payload = codec.encode(next).slice(); // the codec shares a buffer among its results
    const size = bytesOf({ ...timer, payload });
    if (bytes.exceeded(timer.user, size) !== null)
      throw withKind(new RangeError("the timers have no room for the new actions"), "limit");
    bytes.add(timer.user, size);
    if (payload.length === old.length && payload.every((byte, at) => byte === old[at])) continue;
    onChanged?.(next);
    edits.push([timer.name, payload]);
  }
  return edits;
}
