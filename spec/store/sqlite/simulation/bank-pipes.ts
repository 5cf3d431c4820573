import { type Clock, LockLostError, ProposalIndeterminateError, type Transition } from "../../../../lib/index.js";
import { isRefusal } from "../../../../lib/testing/simulation/clients.js";
import { Pipes } from "../../../../lib/testing/simulation/pipes/pipes.js";
import type { rowsOf } from "./callers.js";
import type { Booking } from "./releases.js";

/** The pipes of the bank. They must deliver what the members emit in `transitions`, which the ledger confirms. */
export class BankPipes extends Pipes {
  readonly counts: Readonly<Record<string, number>>;
  /** The ledger according to the transitions, by the index of the entry. */
  private readonly bookings = new Map<number, unknown>();

  constructor(seed: number, clock: Clock, fail: (error: unknown) => void) {
    const counts: Record<string, number> = {};
    super({
      seed,
      clock,
      count: (situation) => void (counts[situation] = (counts[situation] ?? 0) + 1),
      onError: (error) => {
        const isOfFault = error instanceof LockLostError || error instanceof ProposalIndeterminateError;
        if (!isOfFault && !isRefusal(error)) fail(error);
      },
    });
    this.counts = counts;
  }

  observe({ index, origin, action, value, refusal, timer, user, now, statements }: Transition): void {
    if (origin === "snapshot") return;
    const [transaction, booking] = (action ?? []) as readonly [string?, Booking?];
    this.happened({ id: `${index}:1`, index, origin, action, transaction, value, refusal, timer, user, now });
    if (origin === "dispatch" && action === undefined) this.bookings.set(index, { id: statements?.[1]?.values[0] });
    if (transaction === "book" && refusal === undefined)
      this.bookings.set(index, { id: booking?.id, balance: value, at: now });
  }

  /** Call it once the cluster has healed. */
  check({ ledger }: ReturnType<typeof rowsOf>): void {
    expect(ledger).toMatchObject([...this.bookings.values()]);
    expect(this.backlog).toBeNull();
  }
}
