import { LockLostError, ProposalIndeterminateError, type Transition } from "../../../lib/index.js";
import { must } from "../../../lib/testing/invariants.js";
import { isRefusal } from "../../../lib/testing/simulation/clients.js";
import { Pipes } from "../../system/simulation/pipes/pipes.js";
import { type Booking, isPartOf, type Rows } from "./releases.js";
import type { Situation } from "./situations.js";
import type { World } from "./world.js";

/** The pipes of the bank. They must deliver what the members emit in `transitions`, which the ledger confirms. */
export class BankPipes extends Pipes {
  /** The ledger according to the transitions, by the index of the entry. */
  private readonly bookings = new Map<number, object>();

  constructor(world: World) {
    const { seed, clock, fail } = world;
    super({
      seed,
      clock,
      count: (situation) => world.count(situation as Situation),
      onError: (error) => {
        const isOfFault = error instanceof LockLostError || error instanceof ProposalIndeterminateError;
        if (!isOfFault && !isRefusal(error)) fail(error);
      },
    });
  }

  observe({ index, origin, action, value, refusal, timer, user, now, statements }: Transition): void {
    if (origin === "snapshot") return;
    const [transaction, booking] = (action ?? []) as readonly [string?, Booking?];
    const isPlainSql = origin === "dispatch" && action === undefined;
    // A pipe leaves out SQLite's message, which may quote a secret value.
    const piped = isPlainSql && refusal !== undefined ? "a statement of the batch has failed" : refusal;
    this.happened({ id: `${index}:1`, index, origin, action, transaction, value, refusal: piped, timer, user, now });
    if (refusal !== undefined) return;
    if (isPlainSql) this.bookings.set(index, { id: statements?.[1]?.values[0] });
    if (transaction === "book") this.bookings.set(index, { id: booking?.id, balance: value, at: now });
  }

  /** Call it once the cluster has healed. */
  check({ ledger }: Rows): void {
    const bookings = [...this.bookings.values()];
    const wrong = bookings.find((booking, at) => !isPartOf(booking, ledger[at])) ?? ledger[bookings.length]?.id;
    must(wrong === undefined, "the transitions agree with the ledger", () => `not so for ${JSON.stringify(wrong)}`);
    must(this.backlog === null, "a pipe catches up", () => String(this.backlog));
  }
}
