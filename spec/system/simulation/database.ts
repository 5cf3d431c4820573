import { concatBytes } from "../../../lib/base/chunks.js";
import { type Comparable, comparableOf } from "../../../lib/base/comparable.js";
import type { DiskMachine } from "../../../lib/base/disk-machine.js";
import type { Committed, StateMachine } from "../../../lib/base/ports.js";
import type { LogIndex } from "../../../lib/core/entry.js";
import { decodeMark } from "../../../lib/node/engine/databases/mark.js";
import { must } from "../../../lib/testing/invariants.js";

export type Transaction<C> =
  | { readonly type: "apply"; readonly mark: string; readonly batch: readonly Committed<C>[] }
  | { readonly type: "sync"; readonly mark: string; readonly keepResultsAfter: LogIndex }
  /** A restore empties the database first, so that a crash may leave the old state, none, or the new one. */
  | { readonly type: "clear"; readonly mark: null }
  | { readonly type: "restore"; readonly mark: string; readonly bytes: Uint8Array };

/** The files of a simulated database: all its transactions. A crash loses any suffix of those since the last `sync`. */
export class SimulatedDatabase<C = unknown> {
  constructor(readonly transactions: Transaction<C>[] = []) {}

  get mark(): string | null {
    return this.transactions.at(-1)?.mark ?? null;
  }

  /** The index of the mark; 0 for none. */
  get reached(): LogIndex {
    return decodeMark(this.mark)?.index ?? 0;
  }

  get unsynced(): number {
    return this.transactions.length - 1 - this.transactions.findLastIndex(({ type }) => type === "sync");
  }

  /** Cuts the power. The oldest `surviving` of the unsynced transactions have reached the disk. */
  crash(surviving = 0): void {
    this.transactions.length -= Math.max(0, this.unsynced - surviving);
  }

  /** A copy of the files, as they were after this many transactions. */
  copy(transactions = this.transactions.length): SimulatedDatabase<C> {
    return new SimulatedDatabase(this.transactions.slice(0, transactions));
  }
}

export interface DatabaseMachineOptions {
  /** Awaited before `open`, `sync`, `close` and the end of a `restore` take effect. Default: no delay. */
  readonly delay?: (call?: Transaction<unknown>["type"]) => Promise<void> | undefined;
  /** Called before a mark is stored. */
  readonly onMark?: (mark: string) => void;
}

const CONTRACT = "the node keeps the contract of DiskMachine";

/**
 * Makes a `DiskMachine` from a machine in memory, whose state `open` rebuilds from the transactions. It keeps no more
 * results than it must, and throws an `InvariantViolation` if the node breaks its side of the contract.
 */
export class DatabaseMachine<C, R, Q, A> implements DiskMachine<C, R, Q, A> {
  readonly query?: (query: Q) => A | Promise<A>;
  readonly comparable?: Comparable;
  readonly copiesState: boolean | undefined;
  readonly #results = new Map<LogIndex, R>();
  /** The call that is under way. */
  #state = "closed";
  #isCopying = false;

  constructor(
    private readonly database: SimulatedDatabase<C>,
    private readonly machine: StateMachine<C, R, Q, A>,
    private readonly options: DatabaseMachineOptions = {},
  ) {
    if (machine.query !== undefined) this.query = machine.query.bind(machine);
    this.copiesState = machine.copiesState;
    const comparable = comparableOf(machine);
    if (comparable !== null) this.comparable = comparable;
  }

  async open(): Promise<string | null> {
    this.#require("open", "closed");
    await this.options.delay?.();
    const { transactions } = this.database;
    const cleared = transactions.findLastIndex(({ type }) => type === "clear");
    await this.#perform({ type: "clear", mark: null });
    for (const transaction of transactions.slice(cleared + 1)) await this.#perform(transaction);
    this.#state = "idle";
    return this.database.mark;
  }

  apply(batch: readonly Committed<C>[], mark: string): readonly R[] | Promise<readonly R[]> {
    this.#require("apply", "idle");
    const { reached } = this.database;
    must(
      batch.length > 0 && batch.every(({ index }) => index > reached && index <= (decodeMark(mark)?.index ?? 0)),
      "a command takes effect once in each database",
      () => `entries ${batch.map(({ index }) => index).join()} with the mark ${mark} follow the mark ${reached}`,
    );
    this.#store({ type: "apply", mark, batch });
    return this.#applyBatch(batch);
  }

  results(indexes: readonly LogIndex[]): R[] {
    this.#require("results", "idle");
    return indexes.map((index) => {
      must(this.#results.has(index), "a retry returns its first result", () => `the result of ${index} is deleted`);
      return this.#results.get(index) as R;
    });
  }

  async sync(mark: string, keepResultsAfter: LogIndex): Promise<void> {
    await this.#during("sync", () => this.#commit({ type: "sync", mark, keepResultsAfter }));
  }

  snapshot(): AsyncIterable<Uint8Array> {
    this.#require("snapshot", "idle");
    this.#isCopying = true;
    return this.#copy(this.machine.snapshot());
  }

  async restore(chunks: AsyncIterable<Uint8Array>, mark: string): Promise<void> {
    await this.#during("restore", async () => {
      const parts: Uint8Array[] = [];
      await this.#commit({ type: "clear", mark: null });
      for await (const chunk of chunks) parts.push(chunk.slice());
      await this.#commit({ type: "restore", mark, bytes: concatBytes(parts) });
    });
  }

  async close(): Promise<void> {
    await this.#during("close", async () => this.options.delay?.());
    this.#state = "closed";
  }

  async *#copy(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      yield* chunks;
    } finally {
      this.#isCopying = false;
    }
  }

  async #during(call: string, work: () => Promise<void>): Promise<void> {
    this.#require(call, "idle");
    this.#state = `in ${call}`;
    await work().finally(() => (this.#state = "idle"));
  }

  #require(call: string, state: string): void {
    must(this.#state === state, CONTRACT, () => `${call} is called while the database is ${this.#state}`);
    const mayOverlap = (call === "apply" && this.copiesState === true) || call === "results" || call === "sync";
    must(mayOverlap || !this.#isCopying, CONTRACT, () => `${call} is called while a snapshot is open`);
  }

  async #commit(transaction: Transaction<C>): Promise<void> {
    await this.options.delay?.(transaction.type);
    this.#store(transaction);
    await this.#perform(transaction);
  }

  #store(transaction: Transaction<C>): void {
    const { database } = this;
    const { mark } = transaction;
    if (mark !== null) {
      const index = decodeMark(mark)?.index ?? 0;
      must(index >= database.reached, CONTRACT, () => `the mark moves back from ${database.reached} to ${index}`);
      this.options.onMark?.(mark);
    }
    database.transactions.push(transaction);
  }

  async #perform(transaction: Transaction<C>): Promise<void> {
    switch (transaction.type) {
      case "apply":
        await this.#applyBatch(transaction.batch);
        return;
      case "sync":
        for (const index of this.#results.keys())
          if (index <= transaction.keepResultsAfter) this.#results.delete(index);
        return;
      case "clear":
        this.#results.clear();
        return await this.machine.reset();
      case "restore":
        return await this.machine.restore(oneChunk(transaction.bytes));
    }
  }

  #applyBatch(batch: readonly Committed<C>[]): readonly R[] | Promise<readonly R[]> {
    const keep = (results: readonly R[]): readonly R[] => {
      batch.forEach(({ index }, i) => this.#results.set(index, results[i] as R));
      return results;
    };
    const results = this.machine.apply(batch);
    return "then" in results ? results.then(keep) : keep(results);
  }
}

export async function* oneChunk(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  yield bytes;
}
