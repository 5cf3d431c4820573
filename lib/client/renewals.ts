import { merge, Observable } from "rxjs";
import { Interruption } from "../base/call.js";
import { AccessError } from "../base/errors.js";
import { judge } from "../base/judgement.js";
import type { CallSignal, Clock } from "../base/ports.js";
import { pause, within } from "../base/waits.js";
import { type Following, type Link, RENEWAL_MS } from "../remote/protocol.js";
import { fromWire } from "../remote/wire-errors.js";

const ATTEMPT_MS = 5_000;
/** A load balancer may pass a renewal to a member without the stream. The next one may have more luck. */
const AFTER_MISS_MS = 500;
const AFTER_FAILURE_MS = 3_000;

/**
 * The frames of a link, whose stream is renewed meanwhile. Errors if the client is no longer welcome. Other failures of
 * a renewal end nothing: if they last, the member ends the stream, and the client opens another.
 */
export function renewedFrames(link: Link, clock: Clock, following?: Following): Observable<Uint8Array | null> {
  const renewals = new Observable<never>((subscriber) => {
    const ended = new Interruption();
    keepRenewing(link, clock, ended).catch((error: unknown) => subscriber.error(error));
    return () => ended.abort(null);
  });
  return merge(link.frames(following), renewals);
}

async function keepRenewing(link: Link, clock: Clock, ended: CallSignal): Promise<void> {
  await pause(RENEWAL_MS, clock, ended);
  while (!ended.aborted) await pause(await renew(link, clock, ended), clock, ended);
}

/** Resolves with the time until the next renewal. @throws {AccessError} */
async function renew(link: Link, clock: Clock, signal: CallSignal): Promise<number> {
  const request = new Interruption();
  const limits = { operation: "keepAlive", deadline: clock.now() + ATTEMPT_MS, timeoutMs: ATTEMPT_MS, signal } as const;
  try {
    const answering = link.call({ type: "renew", timeoutMs: ATTEMPT_MS }, request);
    const answer = await within(answering, limits, clock, () => `${link.name} has not answered`);
    if ("error" in answer) throw fromWire(answer.error);
    return answer.value === true ? RENEWAL_MS : AFTER_MISS_MS;
  } catch (error) {
    request.abort(error);
    if (error instanceof AccessError) throw error;
    // An older member refuses the call, and needs none.
    return judge(error) === "again" ? AFTER_FAILURE_MS : RENEWAL_MS;
  }
}
