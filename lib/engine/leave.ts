import { filter, firstValueFrom, merge, Observable, race } from "rxjs";
import type { Clock } from "../base/ports.js";
import type { Engine } from "./engine.js";

/**
 * Prepares a graceful stop: waits for pending proposals, then transfers leadership. Both steps together take at most
 * `timeoutMs`. Never rejects, because the node stops whatever the outcome.
 */
export async function leave(engine: Engine, clock: Clock, timeoutMs: number): Promise<void> {
  const deadline = clock.now() + timeoutMs;
  await drain(engine, clock, deadline);
  await handOver(engine, deadline - clock.now());
}

async function drain(engine: Engine, clock: Clock, deadline: number): Promise<void> {
  const { calls } = engine;
  calls.refuseForwarded();
  if (calls.isDrained()) return;
  const timedOut = new Observable<void>((subscriber) =>
    clock.schedule(Math.max(0, deadline - clock.now()), () => subscriber.next()),
  );
  const drained = merge(engine.progress, calls.interrupted).pipe(filter(() => calls.isDrained()));
  // `progress` errors if the node fails. The node reports that error itself.
  await firstValueFrom(race(drained, timedOut), { defaultValue: undefined }).catch(() => undefined);
}

/** Without this transfer, the cluster would have no leader until an election timeout has passed. */
async function handOver(engine: Engine, timeoutMs: number): Promise<void> {
  const { core } = engine;
  if (timeoutMs <= 0 || engine.hasEnded || !core.isEstablished || core.configuration.voters.length < 2) return;
  engine.enqueue({ type: "stopping" });
  // A `LeadershipTransferEnded` or `TransferRejected` event reports a failure.
  await engine.admin.transferLeadership(null, timeoutMs, undefined).catch(() => undefined);
}
