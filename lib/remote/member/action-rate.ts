import { OverloadedError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { DispatchRequest } from "./protocol.js";

const MINUTE_MS = 60_000;
/** Beyond this number of users or of actions, the oldest is forgotten. */
const MAX_KNOWN = 20_000;
/** A client repeats an action whose answer is late. A repetition has no effect but an entry, so a few are free. */
const FREE_REPEATS = 4;

/** Limits the actions of each user on one member. A user may spend a minute's actions at once, and regains them evenly. */
export class ActionRate {
  /** The actions that each user had left at a time, the least recent first. Other users have all of theirs. */
  private readonly users = new Map<string, { readonly left: number; readonly at: number }>();
  /** The free repetitions of the latest actions. */
  private readonly repeats = new Map<string, number>();

  constructor(
    private readonly perMinute: number,
    private readonly clock: Pick<Clock, "now">,
  ) {}

  /** @throws {OverloadedError} if the user has no action left. */
  count(user: string, { session, sequence }: DispatchRequest): void {
    const action = `${session} ${sequence} ${user}`;
    const repeats = this.repeats.get(action) ?? 0;
    if (repeats === 0) this.spend(user);
    setNewest(this.repeats, action, repeats === 0 ? FREE_REPEATS : repeats - 1);
  }

  private spend(user: string): void {
    const { perMinute } = this;
    const now = this.clock.now();
    const last = this.users.get(user) ?? { left: perMinute, at: now };
    const left = Math.min(perMinute, last.left + ((now - last.at) * perMinute) / MINUTE_MS);
    if (left < 1) throw tooFast(perMinute, Math.floor(((1 - left) * MINUTE_MS) / perMinute) + 1);
    setNewest(this.users, user, { left: left - 1, at: now });
  }
}

function setNewest<V>(map: Map<string, V>, key: string, value: V): void {
  map.delete(key);
  map.set(key, value);
  if (map.size > MAX_KNOWN) map.delete(map.keys().next().value as string);
}

/** Clients of every release give up at once at this error. The earliest would retry if its resource began with "max". */
function tooFast(perMinute: number, retryAfterMs: number): OverloadedError {
  const advice = `the action had no effect; retry in ${retryAfterMs} ms`;
  const error = new OverloadedError("actions of one user in a minute", perMinute, advice, "cluster");
  return Object.assign(error, { retryAfterMs });
}
