import assert from "node:assert/strict";
import type { Committed, StateMachine } from "../base/ports.js";
import type { ComplianceCase } from "./storage-fixture.js";

/** The state machine under test, with commands and queries for it. */
export interface StateMachineFixture<C, R, Q = never, A = never> {
  /** Makes an empty machine. A case may call this several times. */
  create(): StateMachine<C, R, Q, A>;
  /** At least four commands that use every feature of the machine. They are applied as entries 1, 2, 3 … */
  readonly commands: readonly C[];
  /**
   * Queries that reveal the whole state: if two states differ, at least one answer must differ. The suite compares
   * states by these answers. It also compares the bytes of snapshots, unless `snapshotsMayDiffer` is true. Default: no
   * queries.
   */
  readonly queries?: readonly Q[];
  /** Set this if equal states may give different snapshot bytes. Then `queries` is required. Default false. */
  readonly snapshotsMayDiffer?: boolean;
}

/**
 * Tests that a state machine keeps the contract of `StateMachine`: the same commands give the same state on every node,
 * and a snapshot restores the state. Returns cases for any test runner.
 *
 * @throws {AssertionError} when the fixture has fewer than four commands, or lacks the queries that
 * `snapshotsMayDiffer` requires.
 * @example
 * const cases = stateMachineSuite({ create: () => new Counter(), commands: [1, 2, 3, 4] });
 * for (const { name, run } of cases) test(name, run);
 */
export function stateMachineSuite<C, R, Q = never, A = never>(
  fixture: StateMachineFixture<C, R, Q, A>,
): readonly ComplianceCase[] {
  const machines = new Machines(fixture);
  return CASES.map(([name, check]) => ({ name, run: () => check(machines) }));
}

/**
 * Creates the machines for the test cases. This interface has no type parameters, so that one list of cases (`CASES`)
 * serves every fixture.
 */
interface MachineBench {
  readonly size: number;
  /** Creates a machine and resets it, as a node does before the first use. */
  fresh(): Promise<Subject>;
}

interface Subject {
  /** Applies `fixture.commands.slice(from, to)`, in batches of `batch` commands. Returns the results. */
  apply(from: number, to: number, batch?: number): Promise<unknown[]>;
  applyNothing(): Promise<unknown[]>;
  /** A value for comparing states: the answers to all queries and, unless `snapshotsMayDiffer` is true, a snapshot. */
  state(): Promise<unknown>;
  /** Takes a snapshot. The returned function reads its chunks. */
  beginSnapshot(): () => Promise<readonly Uint8Array[]>;
  restore(chunks: readonly Uint8Array[]): Promise<void>;
  reset(): Promise<void>;
}

const CASES: readonly (readonly [string, (bench: MachineBench) => Promise<void>])[] = [
  [
    "applying gives one result for each command",
    async (bench) => {
      const machine = await bench.fresh();
      assert.equal((await machine.apply(0, bench.size)).length, bench.size);
      assert.equal((await machine.applyNothing()).length, 0);
    },
  ],
  [
    "the same commands give the same results and the same state on every machine",
    async (bench) => {
      const [one, other] = [await bench.fresh(), await bench.fresh()];
      same(await one.apply(0, bench.size), await other.apply(0, bench.size), "results");
      same(await one.state(), await other.state(), "state");
    },
  ],
  [
    "the size of a batch changes neither results nor state",
    async (bench) => {
      const whole = await bench.fresh();
      const results = await whole.apply(0, bench.size);
      for (const batch of [1, 2, 3]) {
        const split = await bench.fresh();
        same(await split.apply(0, bench.size, batch), results, `results in batches of ${batch}`);
        same(await split.state(), await whole.state(), `state after batches of ${batch}`);
      }
    },
  ],
  [
    "queries and snapshots do not change the state",
    async (bench) => {
      const [looked, not] = [await bench.fresh(), await bench.fresh()];
      for (let place = 0; place < bench.size; place += 1) {
        same(await looked.apply(place, place + 1), await not.apply(place, place + 1), `result ${place}`);
        same(await looked.state(), await looked.state(), "states from two reads in a row");
      }
    },
  ],
  [
    "a restored machine behaves like the machine that took the snapshot",
    async (bench) => {
      for (const middle of new Set([0, 1, bench.size >> 1, bench.size])) {
        const original = await bench.fresh();
        await original.apply(0, middle);
        const restored = await bench.fresh();
        await restored.restore(await original.beginSnapshot()());
        same(await restored.state(), await original.state(), `state restored after ${middle} commands`);
        same(
          await restored.apply(middle, bench.size),
          await original.apply(middle, bench.size),
          `results after a restore at ${middle}`,
        );
        same(
          await restored.state(),
          await original.state(),
          `state after a restore at ${middle} and the remaining commands`,
        );
      }
    },
  ],
  [
    "a snapshot has the state at the time of the call, even if its chunks are read later",
    async (bench) => {
      const middle = bench.size >> 1;
      const [machine, expected, restored] = [await bench.fresh(), await bench.fresh(), await bench.fresh()];
      await machine.apply(0, middle);
      await expected.apply(0, middle);
      const read = machine.beginSnapshot();
      await machine.apply(middle, bench.size);
      await restored.restore(await read());
      same(await restored.state(), await expected.state(), "state in the snapshot");
    },
  ],
  [
    "commands that are applied while a snapshot is read do not change the snapshot",
    async (bench) => {
      const middle = bench.size >> 1;
      const [machine, expected, restored] = [await bench.fresh(), await bench.fresh(), await bench.fresh()];
      await machine.apply(0, middle);
      await expected.apply(0, middle);
      const reading = machine.beginSnapshot()();
      for (let place = middle; place < bench.size; place += 1) await machine.apply(place, place + 1);
      await restored.restore(await reading);
      same(await restored.state(), await expected.state(), "state in the snapshot");
    },
  ],
  [
    "two snapshots can be read at the same time",
    async (bench) => {
      const machine = await bench.fresh();
      const first = machine.beginSnapshot();
      await machine.apply(0, bench.size);
      const second = machine.beginSnapshot();
      const [early, late] = await Promise.all([first(), second()]);
      const [empty, full] = [await bench.fresh(), await bench.fresh()];
      await empty.restore(early);
      await full.restore(late);
      same(await empty.state(), await (await bench.fresh()).state(), "state in the earlier snapshot");
      same(await full.state(), await machine.state(), "state in the later snapshot");
    },
  ],
  [
    "a restore replaces the whole earlier state",
    async (bench) => {
      const middle = bench.size >> 1;
      const [source, target] = [await bench.fresh(), await bench.fresh()];
      await source.apply(0, middle);
      await target.apply(0, bench.size);
      await target.restore(await source.beginSnapshot()());
      same(await target.state(), await source.state(), "state");
    },
  ],
  [
    "a snapshot can be restored from chunks of any size",
    async (bench) => {
      const source = await bench.fresh();
      await source.apply(0, bench.size);
      const bytes = Buffer.concat(await source.beginSnapshot()());
      for (const size of [1, 7, bytes.length + 1]) {
        const pieces: Uint8Array[] = [];
        for (let at = 0; at < bytes.length; at += size) pieces.push(new Uint8Array(bytes.subarray(at, at + size)));
        const target = await bench.fresh();
        await target.restore(pieces);
        same(await target.state(), await source.state(), `state from chunks of ${size} bytes`);
      }
    },
  ],
  [
    "a reset machine behaves like a new machine",
    async (bench) => {
      const [used, fresh] = [await bench.fresh(), await bench.fresh()];
      await used.apply(0, bench.size);
      await used.reset();
      same(await used.state(), await fresh.state(), "state after the reset");
      same(await used.apply(0, bench.size), await fresh.apply(0, bench.size), "results after the reset");
      same(await used.state(), await fresh.state(), "state after the reset and all commands");
    },
  ],
];

class Machines<C, R, Q, A> implements MachineBench {
  readonly #fixture: StateMachineFixture<C, R, Q, A>;
  readonly #entries: readonly Committed<C>[];

  constructor(fixture: StateMachineFixture<C, R, Q, A>) {
    assert.ok(
      fixture.commands.length >= 4,
      `the fixture has ${fixture.commands.length} commands; at least 4 are needed`,
    );
    const canTellApart = fixture.snapshotsMayDiffer !== true || (fixture.queries?.length ?? 0) > 0;
    assert.ok(canTellApart, "snapshotsMayDiffer is true, so the fixture needs queries");
    this.#fixture = fixture;
    this.#entries = fixture.commands.map((command, place) => ({ index: place + 1, term: 1 + (place >> 2), command }));
  }

  get size(): number {
    return this.#entries.length;
  }

  async fresh(): Promise<Subject> {
    const machine = this.#fixture.create();
    await machine.reset();
    return {
      apply: (from, to, batch = to - from) => this.#apply(machine, from, to, batch),
      applyNothing: async () => [...(await machine.apply([]))],
      state: () => this.#state(machine),
      beginSnapshot: () => {
        const chunks = machine.snapshot();
        return () => collect(chunks);
      },
      restore: (chunks) => machine.restore(streamOf(chunks)),
      reset: async () => {
        await machine.reset();
      },
    };
  }

  async #apply(machine: StateMachine<C, R, Q, A>, from: number, to: number, batch: number): Promise<R[]> {
    const results: R[] = [];
    for (let at = from; at < to; at += batch)
      results.push(...(await machine.apply(this.#entries.slice(at, Math.min(at + batch, to)))));
    return results;
  }

  async #state(machine: StateMachine<C, R, Q, A>): Promise<unknown> {
    const { queries = [], snapshotsMayDiffer } = this.#fixture;
    // Take the snapshot before the queries. If a query wrongly modifies the state, the next call of `#state` then gets
    // a different snapshot, which reveals the bug.
    const snapshot =
      snapshotsMayDiffer === true ? null : Buffer.concat(await collect(machine.snapshot())).toString("hex");
    const answers: A[] = [];
    for (const query of queries) {
      assert.ok(machine.query !== undefined, "the fixture has queries, but the machine has no query method");
      answers.push(await machine.query(query));
    }
    return { snapshot, answers };
  }
}

/** Reads all chunks and copies each one, as rxraft's storages do, because a machine is allowed to reuse its buffer. */
async function collect(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array[]> {
  const copies: Uint8Array[] = [];
  for await (const chunk of chunks) copies.push(new Uint8Array(chunk));
  return copies;
}

async function* streamOf(chunks: readonly Uint8Array[]): AsyncIterable<Uint8Array> {
  for (const chunk of chunks) yield await Promise.resolve(chunk);
}

function same(actual: unknown, expected: unknown, what: string): void {
  assert.deepEqual(actual, expected, `${what} must be the same`);
}
