import { filter, firstValueFrom, merge, Observable, race } from "rxjs";
import type { Clock } from "../../base/ports.js";
import type { Engine } from "./engine.js";

/**
 * A leader that has removed itself gets no reply to its last messages: its call for an election, and its answer to a
 * forwarded change. It stays this long, because a transport that stops may drop messages that are on their way.
 */
const LINGER_MS = 50;

/**
 * Prepares a graceful stop: waits for pending proposals and for a change of the voters that needs this node, then
 * transfers leadership. All steps together take at most `timeoutMs`. Never rejects, because the node stops whatever the
 * outcome.
 */
export async function leave(engine: Engine, clock: Clock, timeoutMs: number): Promise<void> {
  const { calls, core } = engine;
  if (engine.files.isLost) return;
  const deadline = clock.now() + timeoutMs;
  const isReleased = (): boolean => !core.isNeededForChange;
  const isDrained = (): boolean => calls.isDrained() && isReleased();
  const leadsAChange = core.isLeader && !isReleased();
  calls.refuseForwarded();
  engine.comparison.release(null);
  if (!isDrained()) await waitUntil(isDrained, engine, clock, deadline);
  if (leadsAChange && !core.isLeader)
    await waitUntil(() => false, engine, clock, Math.min(deadline, clock.now() + LINGER_MS));
  if (!core.isEstablished || core.configuration.voters.length < 2) return;
  await handOver(engine, deadline - clock.now());
  // A queued change may have begun while the successor caught up.
  if (!isReleased()) await waitUntil(isReleased, engine, clock, deadline);
}

async function waitUntil(holds: () => boolean, engine: Engine, clock: Clock, deadline: number): Promise<void> {
  if (engine.hasEnded) return;
  const timedOut = new Observable<void>((subscriber) =>
    clock.schedule(Math.max(0, deadline - clock.now()), () => subscriber.next()),
  );
  const reached = merge(engine.progress, engine.calls.interrupted).pipe(filter(holds));
  // `progress` errors if the node fails. The node reports that error itself.
  await firstValueFrom(race(reached, timedOut), { defaultValue: undefined }).catch(() => undefined);
}

/** Without this transfer, the cluster would have no leader until an election timeout has passed. */
async function handOver(engine: Engine, timeoutMs: number): Promise<void> {
  if (timeoutMs <= 0 || engine.hasEnded) return;
  engine.enqueue({ type: "stopping" });
  // A `LeadershipTransferEnded` or `TransferRejected` event reports a failure.
  await engine.calls.admin.transferLeadership(null, timeoutMs, undefined).catch(() => undefined);
}
