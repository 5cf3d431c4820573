import { filter, firstValueFrom, merge, type Observable } from "rxjs";
import { systemClock } from "../../base/ports.js";
import { after } from "../../base/waits.js";
import type { Context } from "./context.js";

/** The members may need this long for the digests of a large state. */
const VERDICT_MS = 30_000;

/**
 * Waits for the first verdict on a suspended or outvoted member. So a store that must fail never opens, and a repaired one
 * opens fit. Without a leader, the wait ends early, because the program may be about to open the other members.
 */
export function awaitFirstVerdict(verdict: Observable<void>, { clock, fold, resolved }: Context): Promise<void> {
  const leaderMs = 2 * resolved.core.electionTimeoutMaxMs;
  const startedAt = clock.now();
  const lacksLeader = after(leaderMs, clock).pipe(filter(() => fold.current.leaderId === null));
  // A test may advance its virtual clock only once the store is open.
  const standsStill = after(leaderMs, systemClock).pipe(filter(() => clock.now() === startedAt));
  return firstValueFrom(merge(verdict, lacksLeader, standsStill, after(VERDICT_MS, clock)));
}
