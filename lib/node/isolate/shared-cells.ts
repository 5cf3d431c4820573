import type { WorkLabel } from "../../base/busy-notice.js";
import type { Term } from "../../core/entry.js";

const LEASE_TERM = 0;
const LEASE_DEADLINE = 1;
const BACKLOG_SINCE = 2;
const HANDLED_EVENTS = 0;
const IS_HEARD = 1;
const POSTED_EVENTS = 2;
const AWAITS_ENTRIES = 3;
const WORK_NUMBER = 4;
const IS_PROMPT = 5;

/** Stands for Infinity, in µs. */
const FOREVER = 2 ** 62;

/**
 * The memory that both threads share. It holds what one thread must know of the other as it is now, whereas a message
 * tells how it was. Each cell has one writer.
 */
export class SharedCells {
  readonly #longs: BigInt64Array;
  readonly #ints: Int32Array;
  readonly #label: Float64Array;
  #workNumber = 0;
  #term: Term = 0;
  #deadline = -Infinity;

  constructor(readonly memory = new SharedArrayBuffer(64)) {
    this.#longs = new BigInt64Array(memory, 0, 3);
    this.#ints = new Int32Array(memory, 24, 6);
    this.#label = new Float64Array(memory, 48, 2);
  }

  /** Called by the node's thread before it posts the events of a turn. */
  setLease(term: Term, deadline: number): void {
    if (term !== this.#term) Atomics.store(this.#longs, LEASE_TERM, BigInt(term));
    if (deadline !== this.#deadline)
      Atomics.store(this.#longs, LEASE_DEADLINE, BigInt(Math.floor(Math.min(Math.max(0, deadline * 1000), FOREVER))));
    this.#term = term;
    this.#deadline = deadline;
  }

  /** The term is written first and read last, so a later term's deadline never passes for that of `term`. */
  leaseDeadline(term: Term): number {
    const micros = Number(Atomics.load(this.#longs, LEASE_DEADLINE));
    if (micros === 0 || Number(Atomics.load(this.#longs, LEASE_TERM)) !== term) return -Infinity;
    return micros === FOREVER ? Infinity : micros / 1000;
  }

  /** How many events the node's thread has posted, modulo 2³²; one more while it holds some back. */
  get postedEvents(): number {
    return Atomics.load(this.#ints, POSTED_EVENTS);
  }

  set postedEvents(count: number) {
    Atomics.store(this.#ints, POSTED_EVENTS, count);
  }

  /** The time of the latest turn that was posted when all earlier events were handled. */
  get backlogSince(): number {
    return Number(Atomics.load(this.#longs, BACKLOG_SINCE)) / 1000;
  }

  set backlogSince(at: number) {
    Atomics.store(this.#longs, BACKLOG_SINCE, BigInt(Math.floor(at * 1000)));
  }

  /** How many events the application's thread is done with, modulo 2³². */
  get handledEvents(): number {
    return Atomics.load(this.#ints, HANDLED_EVENTS);
  }

  set handledEvents(count: number) {
    Atomics.store(this.#ints, HANDLED_EVENTS, count);
  }

  /** See `Backend.awaitEntries`. */
  get awaitsEntries(): boolean {
    return Atomics.load(this.#ints, AWAITS_ENTRIES) === 1;
  }

  set awaitsEntries(isWaiting: boolean) {
    Atomics.store(this.#ints, AWAITS_ENTRIES, Number(isWaiting));
  }

  /** See `Backend.deliverPromptly`. */
  get isPrompt(): boolean {
    return Atomics.load(this.#ints, IS_PROMPT) === 1;
  }

  set isPrompt(isPrompt: boolean) {
    Atomics.store(this.#ints, IS_PROMPT, Number(isPrompt));
  }

  /** See `BusyNotices`. */
  setWork(label: WorkLabel | null): void {
    if (label === null) return void Atomics.store(this.#ints, WORK_NUMBER, 0);
    this.#label[0] = label[0];
    this.#label[1] = label[1];
    this.#workNumber = (this.#workNumber % 2 ** 30) + 1;
    Atomics.store(this.#ints, WORK_NUMBER, this.#workNumber);
  }

  /** Each piece of work has another number. That is read last, so the label is right if the number is not new. */
  get work(): { readonly number: number; readonly label: WorkLabel } | null {
    const [first = 0, second = 0] = this.#label;
    const number = Atomics.load(this.#ints, WORK_NUMBER);
    return number === 0 ? null : { number, label: [first, second] };
  }

  /** True while the application has a reporter or a subscriber of `events`. */
  get isHeard(): boolean {
    return Atomics.load(this.#ints, IS_HEARD) === 1;
  }

  set isHeard(isHeard: boolean) {
    Atomics.store(this.#ints, IS_HEARD, Number(isHeard));
  }
}
