import type { Clock } from "../base/ports.js";
import type { ConnectedClient } from "../coordination/desk.js";
import { Tally } from "../coordination/tally.js";
import type { Caller } from "./protocol.js";
import { keyOf, type Stream } from "./streams.js";

/** A client without a stream counts as connected for this long after a call. */
const KEPT_MS = 30_000;
/** A busy client is noted only this often. */
const NOTE_MS = 1_000;
/** Further clients are served, but not listed. */
const MAX_CALLERS = { all: 10_000, ofUser: 200 };

/** The clients that have called a member lately, for the dashboard. */
export class RecentCallers {
  /** The most recent last. */
  private readonly callers = new Map<string, { readonly user: string; readonly owner: string; readonly at: number }>();
  private readonly tally = new Tally(MAX_CALLERS);

  constructor(private readonly clock: Clock) {}

  note(caller: Caller, user: string): void {
    const [key, now] = [keyOf(caller, user), this.clock.now()];
    if (now - (this.callers.get(key)?.at ?? -Infinity) < NOTE_MS) return;
    for (const [oldest, each] of this.callers) {
      if (now - each.at < KEPT_MS) break;
      this.callers.delete(oldest);
      this.tally.remove(each.user);
    }
    if (this.callers.delete(key)) this.tally.remove(user);
    if (this.tally.exceeded(user) !== null) return;
    this.callers.set(key, { user, owner: caller.owner, at: now });
    this.tally.add(user);
  }

  /** Lists them together with the clients of `streams`, each once. */
  list(streams: Iterable<Stream>): Iterable<ConnectedClient> {
    const clients = new Map<string, ConnectedClient>();
    for (const [key, { user, owner, at }] of this.callers)
      if (this.clock.now() - at < KEPT_MS) clients.set(key, { user, owner, hasStream: false });
    for (const { caller, user } of streams)
      clients.set(keyOf(caller, user), { user, owner: caller.owner, hasStream: true });
    return clients.values();
  }
}
