import assert from "node:assert/strict";
import type { Entry, LogId } from "../core/entry.js";
import { Random } from "../core/random.js";
import { assertEntries, bytesOf, commands, type Store, storeCase, type StoreCase } from "./storage-fixture.js";

const SEEDS = [1, 2, 3, 4];
const STEPS = 150;

/**
 * These cases apply the same random operations to the storage and to a plain array of entries. After each
 * operation, both must hold the same log. The name of each case contains its seed.
 */
export const RANDOM_CASES: readonly StoreCase[] = SEEDS.map((seed) =>
  storeCase(
    `after random operations, restarts and crashes the log equals a plain array (seed ${seed})`,
    async (store) => {
      const random = new Random(seed);
      const model = new LogModel();
      for (let step = 0; step < STEPS; step++) {
        await model.step(store, random);
        await model.check(store);
      }
    },
  ),
);

class LogModel {
  #log: Entry[] = [];
  #compacted: LogId = { index: 0, term: 0 };
  #snapshot: LogId = { index: 0, term: 0 };
  #term = 1;

  get #last(): LogId {
    return this.#log.at(-1) ?? this.#compacted;
  }

  async step(store: Store, random: Random): Promise<void> {
    const choice = random.below(20);
    if (choice < 9) await Promise.all(Array.from({ length: 1 + random.below(4) }, () => this.#append(store, random)));
    else if (choice < 13) await this.#truncate(store, random);
    else if (choice < 15) await this.#compact(store, random);
    else if (choice < 16) await this.#replace(store, random);
    else {
      await (choice < 18 ? store.reopen() : store.crash());
      const { index, term } = this.#last;
      assert.deepEqual(store.state?.lastLog, { index, term });
    }
  }

  async check(store: Store): Promise<void> {
    const { index } = this.#last;
    if (this.#log.length > 0) assertEntries(await store.readAll(this.#compacted.index + 1, index), this.#log);
  }

  #append(store: Store, random: Random): Promise<void> {
    const first = this.#last.index + 1;
    const entries = commands(
      first,
      first + random.below(30),
      this.#term,
      random.below(3) === 0 ? random.below(5000) : random.below(50),
    );
    this.#log.push(...entries);
    return store.write({ entries });
  }

  async #truncate(store: Store, random: Random): Promise<void> {
    const from = Math.max(this.#compacted.index, this.#snapshot.index);
    if (this.#last.index < from) return;
    const after = from + random.below(this.#last.index - from + 1);
    this.#term++;
    this.#log.length = Math.max(0, after - this.#compacted.index);
    const entries = commands(after + 1, after + random.below(10), this.#term);
    this.#log.push(...entries);
    await store.write({ hardState: { term: this.#term, votedFor: "a" }, truncateAfter: after, entries });
  }

  async #compact(store: Store, random: Random): Promise<void> {
    const reach = this.#last.index - this.#snapshot.index;
    if (reach <= 0 || this.#log.length === 0) return;
    const snapshot = this.#log[this.#snapshot.index + 1 + random.below(reach) - this.#compacted.index - 1] as Entry;
    this.#snapshot = { index: snapshot.index, term: snapshot.term };
    await store.save(snapshot.index, snapshot.term, bytesOf(random.below(1000), snapshot.index));
    const through = this.#log[random.below(snapshot.index - this.#compacted.index)] as Entry;
    await store.storage.compact(through.index);
    this.#log = this.#log.slice(through.index - this.#compacted.index);
    this.#compacted = { index: through.index, term: through.term };
  }

  async #replace(store: Store, random: Random): Promise<void> {
    this.#term++;
    const last = { index: this.#last.index + 1 + random.below(20), term: this.#term };
    this.#log = [];
    this.#compacted = last;
    this.#snapshot = last;
    await store.save(last.index, last.term, bytesOf(random.below(1000), last.index), true);
  }
}
