import { isDeepStrictEqual } from "node:util";
import type { LogIndex } from "../../../../lib/core/entry.js";
import type { PipedTransition } from "../../../../lib/store/pipes/piped-transition.js";
import { must } from "../../../../lib/testing/invariants.js";
import { textOf } from "../../../../lib/testing/invariants/clients.js";

/** A transition with all the fields that a pipe must deliver. It must not come from the journal. */
export interface ExpectedValue {
  readonly id: string;
  readonly index: LogIndex;
  readonly [field: string]: unknown;
}

export type PipedValue = PipedTransition<unknown, unknown, boolean>;

export interface PipeTerms {
  readonly name: string;
  readonly maxBatch: number;
  /** False if the pipe has the default `onOverflow`. */
  readonly mayOverflow: boolean;
}

const COMPLETE = "each transition is delivered or lies in an announced gap";
const GENUINE = "a pipe delivers only what has happened";
const IN_ORDER = "a pipe goes on where a finished batch has ended";

/**
 * Compares the batches of one pipe with the transitions of its store. A "place" counts the values that the pipe owes:
 * 0 is that of `start`, and 1 that of the first transition after it.
 */
export class PipeInvariants {
  /** All transitions so far, by id. */
  readonly #transitions = new Map<string, ExpectedValue>();
  /** By place. Empty until the pipe has started. */
  readonly #owed: ExpectedValue[] = [];
  /** The place after each finished batch. A new holder may begin at any of them. */
  readonly #ends = new Set([0]);
  /** Where the next batch of each holder must begin, by its fencing token. */
  readonly #next = new Map<number, number>();
  /** The key of each delivered value but an overflow, by id. */
  readonly #keys = new Map<string, string>();
  /** The first place that no finished batch has covered. */
  #reached = 0;

  constructor(
    private readonly terms: PipeTerms,
    private readonly count: (situation: string) => void,
  ) {}

  /** Says what the receiver still lacks; null for nothing. */
  get backlog(): string | null {
    if (this.#owed.length === 0) return `the pipe ${this.terms.name} has not started`;
    const next = this.#owed[this.#reached];
    return next === undefined ? null : `the pipe ${this.terms.name} has not delivered ${next.id}`;
  }

  /** Call this whenever a member makes a transition. Those of one entry must come in their order. */
  happened(transition: ExpectedValue): void {
    if (this.#transitions.has(transition.id)) return;
    this.#transitions.set(transition.id, transition);
    this.#owe(transition);
  }

  /** Call this whenever a member learns after which entry the pipe counts. */
  started(index: LogIndex): void {
    const [known] = this.#owed;
    must(
      known === undefined || known.index === index,
      "a pipe starts once",
      () => `${this.terms.name} starts at ${index}, and has started at ${String(known?.index)}`,
    );
    if (known !== undefined) return;
    this.#owed.push({ id: `${index}:1`, index, origin: "snapshot", reason: "start" });
    for (const transition of this.#transitions.values()) this.#owe(transition);
  }

  /** Call this when a consumer gets a batch. Call the returned function if the consumer finishes it. */
  offered(batch: readonly PipedValue[], token: number): () => void {
    const { name, maxBatch } = this.terms;
    must(
      batch.length >= 1 && batch.length <= maxBatch,
      "a batch has 1 to maxBatch values",
      () => `${name} delivers ${batch.length}, and its maxBatch is ${maxBatch}`,
    );
    let end = this.#next.get(token);
    for (const value of batch) {
      const last = this.#placeOf(value);
      const first = last + 1 - (value.missed ?? 1);
      if (value.reason === "overflow") this.#isPossibleGap(value, first, token);
      else this.#keepsKey(value);
      this.#follows(value, first, end);
      if (end === undefined) this.#next.set(token, first);
      end = last + 1;
      this.count(last < this.#reached ? "repeat in a pipe" : `${value.reason ?? value.origin} in a pipe`);
    }
    return () => this.#finished(token, end as number);
  }

  #owe(transition: ExpectedValue): void {
    const place = 1 + this.#owed.findLastIndex(({ index }) => index <= transition.index);
    if (place > 0) this.#owed.splice(place, 0, transition);
  }

  /** For a gap, the place of its last transition. */
  #placeOf({ key: _, ...value }: PipedValue): number {
    const { id, reason, missed } = value;
    const place = this.#owed.findLastIndex((each) => each.id === id);
    const owed = this.#owed[place];
    const expected = reason === "overflow" ? { id, index: owed?.index, origin: "snapshot", reason, missed } : owed;
    must(
      isDeepStrictEqual(JSON.parse(textOf(value)), JSON.parse(textOf(expected ?? null))),
      GENUINE,
      () =>
        `${this.terms.name} delivers ${textOf(value)}; since its start, the log has ${textOf(owed ?? "no such id")}`,
    );
    return place;
  }

  #keepsKey({ id, key }: PipedValue): void {
    const earlier = this.#keys.get(id) ?? key;
    must(key === earlier, "a repeat has the same key", () => `${id} has the keys ${textOf([earlier, key])}`);
    this.#keys.set(id, key);
  }

  #isPossibleGap(gap: PipedValue & { readonly missed: number }, first: number, token: number): void {
    const { name, mayOverflow } = this.terms;
    must(gap.missed > 0 && first > 0, GENUINE, () => `${name} announces the impossible gap ${textOf(gap)}`);
    // On a slow clock, a holder outlasts its lock. It then misses the rows that its successor has delivered.
    const isFenced = [...this.#next.keys()].some((other) => other > token);
    must(mayOverflow || isFenced, "only dropOldest drops transitions", () => `${name} announces ${textOf(gap)}`);
  }

  /** @param next undefined for the first value of a holder. */
  #follows(value: PipedValue, first: number, next: number | undefined): void {
    const claim = (): string => `${this.terms.name} delivers ${textOf(value)}`;
    const due = next ?? this.#reached;
    must(first <= due, COMPLETE, () => `${claim()}, and skips ${first - due} from ${String(this.#owed[due]?.id)} on`);
    must(
      next === undefined ? this.#ends.has(first) : first === next,
      IN_ORDER,
      () => `${claim()}, and so goes back by ${due - first}`,
    );
  }

  #finished(token: number, end: number): void {
    this.#next.set(token, end);
    this.#ends.add(end);
    this.#reached = Math.max(this.#reached, end);
  }
}
