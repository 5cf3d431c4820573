import { type CallHandle, checkLinearizable, History } from "../../../lib/testing/linearizability.js";
import { must } from "../../../lib/testing/invariants.js";
import { ACCOUNT_MODEL, type Answer, type Booking, type Row, type Rows } from "./releases.js";

/** What the callers were told. In the end, it must agree with the rows. */
export class Answers {
  /** By booking. One with a key may have several answers. */
  readonly ofWrites = new Map<number, Answer[]>();
  readonly acknowledgedPlans: number[] = [];
  /** The bookings whose error says that they have had no effect. */
  readonly denied: number[] = [];
  private readonly history = new History<Booking, Answer>();
  /** The ledger will tell what has become of these bookings. */
  private readonly open = new Map<number, CallHandle<Answer>>();

  /** @param call resolves with null if it has no answer. */
  async record(caller: string, booking: Booking, call: () => Promise<Answer | null>): Promise<void> {
    const handle = this.history.begin(caller, booking);
    const answer = await call();
    if (answer === null) this.open.set(booking.id, handle);
    else handle.done(answer);
  }

  /** Call it once no call can take effect any more. */
  check({ ledger, planned, audit, timers }: Rows): void {
    const booked = new Map(ledger.map((row) => [row.id, row]));
    for (const [id, call] of this.open) {
      const row = booked.get(id);
      if (row === undefined) call.failed();
      else call.happened(row.balance);
    }
    const { type, text } = checkLinearizable(ACCOUNT_MODEL, this.history.calls);
    must(type === "linearizable", "histories are linearizable", () => text);
    const idsOf = (rows: readonly Row[]): number[] => rows.map(({ id }) => id);
    const counterexamples = {
      "a call takes effect once": [ledger, planned].flatMap((rows) =>
        idsOf(rows).filter((id, at, all) => all.indexOf(id) < at),
      ),
      "a key has one answer": [...this.ofWrites].filter(([, answers]) => new Set(answers).size > 1),
      "the answer to a write agrees with the ledger": [...this.ofWrites].filter(([id, [answer]]) =>
        typeof answer === "number" ? answer !== booked.get(id)?.balance : booked.has(id),
      ),
      "a denied call has no effect": this.denied.filter((id) => booked.has(id)),
      "an acknowledged timer is stored": this.acknowledgedPlans.filter((id) => !idsOf(planned).includes(id)),
      "a timer fires, and never early": planned.filter(({ id, due }) => (booked.get(id)?.at ?? 0) < due),
      "no timer is left": timers,
      "a trigger runs once for each row": idsOf([
        ...ledger.filter(({ id }, at) => audit[at]?.id !== id),
        ...audit.slice(ledger.length),
      ]),
    };
    for (const [property, found] of Object.entries(counterexamples))
      must(found.length === 0, property, () => `not so for ${JSON.stringify(found)}`);
  }
}
