/** A client has read `lock.held` as true, at some moment from `before` to `after`. Both are a `machineTime`. */
export interface Sighting {
  readonly client: string;
  readonly lock: string;
  readonly token: number;
  /** When the client called for the lock. Default: `before`. */
  readonly askedAt?: number;
  readonly before: number;
  readonly after: number;
}

/**
 * One grant of a lock. A lost lock never returns, so `held` was true no later than `from`, and still true no earlier than
 * `until`. A pause between a clock and `held` only narrows this interval, so it can't cause a false alarm.
 */
export interface Holding {
  readonly client: string;
  readonly token: number;
  readonly askedAt: number;
  readonly from: number;
  readonly until: number;
}

/** Checks that a lock has one holder at a time, and that each holder has a greater token than all earlier ones. */
export class LockLedger {
  /** For each lock, by client and token. */
  readonly #holdings = new Map<string, Map<string, Holding>>();
  readonly #tickets: { readonly lock: string; readonly token: number; readonly ticket: number }[] = [];

  /** The number of grants. */
  get count(): number {
    return [...this.#holdings.values()].reduce((sum, { size }) => sum + size, 0);
  }

  /** The sightings may come in any order. */
  noteSighting({ client, lock, token, before, after, askedAt = before }: Sighting): void {
    const holdings = this.#holdings.get(lock) ?? new Map<string, Holding>();
    const key = `${client} ${token}`;
    const { from = after, until = before } = holdings.get(key) ?? {};
    holdings.set(key, { client, token, askedAt, from: Math.min(from, after), until: Math.max(until, before) });
    this.#holdings.set(lock, holdings);
  }

  /** Notes a ticket that was drawn with `dispatch(action, { lock })`. */
  noteTicket(lock: string, token: number, ticket: number): void {
    this.#tickets.push({ lock, token, ticket });
  }

  holdingsOf(lock: string): Holding[] {
    return [...(this.#holdings.get(lock)?.values() ?? [])];
  }

  /** In sentences. */
  problems(): string[] {
    const ofHoldings = [...this.#holdings].flatMap(([lock, all]) => [...holdingProblems(lock, [...all.values()])]);
    return [...ofHoldings, ...this.#ticketProblems()];
  }

  *#ticketProblems(): Generator<string> {
    const greatest = new Map<string, number>();
    for (const { lock, token, ticket } of this.#tickets.toSorted((one, other) => one.ticket - other.ticket)) {
      const earlier = greatest.get(lock) ?? 0;
      if (token >= earlier) greatest.set(lock, token);
      else yield `ticket ${ticket} was drawn under the lock ${lock} with token ${token}, after token ${earlier}`;
    }
  }
}

/** Each holding must end before any holding with a greater token begins. */
function* holdingProblems(lock: string, holdings: readonly Holding[]): Generator<string> {
  let previous: Holding | undefined;
  /** Of the holdings with greater tokens, the one that began first. */
  let first: Holding | undefined;
  for (const holding of holdings.toSorted((one, other) => other.token - one.token)) {
    const { client, token, from, until } = holding;
    if (previous?.token === token) yield `${previous.client} and ${client} both had token ${token} of the lock ${lock}`;
    else if (first !== undefined && until > first.from)
      yield from > first.until
        ? `the token of the lock ${lock} fell from ${first.token} (${first.client}) to ${token} (${client})`
        : `${client} (token ${token}) still held the lock ${lock} ${Math.ceil(until - first.from)} ms after ${first.client} (token ${first.token}) had got it`;
    previous = holding;
    if (first === undefined || from < first.from) first = holding;
  }
}
