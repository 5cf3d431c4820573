import type { Term } from "../core/entry.js";

const LEASE_TERM = 0;
const LEASE_DEADLINE = 1;
const HANDLED_EVENTS = 0;
const IS_HEARD = 1;

/** Stands for Infinity, in µs. */
const FOREVER = 2 ** 62;

/**
 * The memory that both threads share. It holds what one thread must know of the other as it is now, whereas a message
 * tells how it was. Each cell has one writer.
 */
export class Board {
  readonly #lease: BigInt64Array;
  readonly #listeners: Int32Array;
  #term: Term = 0;
  #deadline = -Infinity;

  constructor(readonly memory = new SharedArrayBuffer(24)) {
    this.#lease = new BigInt64Array(memory, 0, 2);
    this.#listeners = new Int32Array(memory, 16, 2);
  }

  /** Called by the node's thread before it posts the events of a turn. */
  setLease(term: Term, deadline: number): void {
    if (term !== this.#term) Atomics.store(this.#lease, LEASE_TERM, BigInt(term));
    if (deadline !== this.#deadline)
      Atomics.store(this.#lease, LEASE_DEADLINE, BigInt(Math.floor(Math.min(Math.max(0, deadline * 1000), FOREVER))));
    this.#term = term;
    this.#deadline = deadline;
  }

  /** The term is written first and read last, so a later term's deadline never passes for that of `term`. */
  leaseDeadline(term: Term): number {
    const micros = Number(Atomics.load(this.#lease, LEASE_DEADLINE));
    if (micros === 0 || Number(Atomics.load(this.#lease, LEASE_TERM)) !== term) return -Infinity;
    return micros === FOREVER ? Infinity : micros / 1000;
  }

  /** How many events the application's thread is done with, modulo 2³². */
  get handledEvents(): number {
    return Atomics.load(this.#listeners, HANDLED_EVENTS);
  }

  set handledEvents(count: number) {
    Atomics.store(this.#listeners, HANDLED_EVENTS, count);
  }

  /** True while the application has a reporter or a subscriber of `events`. */
  get isHeard(): boolean {
    return Atomics.load(this.#listeners, IS_HEARD) === 1;
  }

  set isHeard(isHeard: boolean) {
    Atomics.store(this.#listeners, IS_HEARD, Number(isHeard));
  }
}
