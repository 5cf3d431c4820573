import assert from "node:assert/strict";
import { begun } from "../base/chunks.js";
import type { Committed, StateMachine } from "../base/ports.js";
import { pauseDespiteFakeTimers } from "../node/engine/clock-probe.js";

/** The name of a test case, and its check. */
export type MachineCase<S> = readonly [string, (bench: MachineBench<S>) => Promise<void>];

/** Creates the machines for a test case. */
export interface MachineBench<S> {
  /** The number of the fixture's commands. */
  readonly size: number;
  /** Creates an empty machine that is ready for its first command. */
  fresh(): Promise<S>;
}

/** A machine with the fixture's commands and queries. It hides their types, so that one case serves every fixture. */
export interface Subject {
  /** Applies `fixture.commands.slice(from, to)`, in batches of `batch` commands. Returns the results. */
  apply(from: number, to: number, batch?: number): Promise<unknown[]>;
  /** A value for comparing states: the answers to all queries and, unless `snapshotsMayDiffer` is true, a snapshot. */
  state(): Promise<unknown>;
  /** Takes a snapshot. The returned function reads its chunks. Without `copiesState`, `apply` waits for them, as in a node. */
  beginSnapshot(): () => Promise<readonly Uint8Array[]>;
  restore(chunks: readonly Uint8Array[]): Promise<void>;
}

/** What holds for every state machine, in memory or on disk. */
export const SHARED_CASES: readonly MachineCase<Subject>[] = [
  [
    "applying gives one result for each command",
    async (bench) => {
      const machine = await bench.fresh();
      assert.equal((await machine.apply(0, bench.size)).length, bench.size);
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
    "apply has finished its work when it returns, or when its promise resolves",
    async (bench) => {
      const machine = await bench.fresh();
      const results = await machine.apply(0, bench.size);
      const state = await machine.state();
      await Promise.allSettled([...results, pauseDespiteFakeTimers(50)]);
      same(await machine.state(), state, "states right after `apply` and later");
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
        const when = `after a restore at ${middle}`;
        same(await restored.apply(middle, bench.size), await original.apply(middle, bench.size), `results ${when}`);
        same(await restored.state(), await original.state(), `state ${when} and the remaining commands`);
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
];

/** Numbers the commands of a fixture. @throws {AssertionError} if there are fewer than four. */
export function entriesOf<C>(commands: readonly C[], indexAt: (place: number) => number): Committed<C>[] {
  assert.ok(commands.length >= 4, `the fixture has ${commands.length} commands; at least 4 are needed`);
  return commands.map((command, place) => ({ index: indexAt(place), term: 1 + (place >> 2), command }));
}

export function subjectOf<C, R, Q, A>(
  machine: Omit<StateMachine<C, R, Q, A>, "reset">,
  entries: readonly Committed<C>[],
  { queries = [], snapshotsMayDiffer }: { readonly queries?: readonly Q[]; readonly snapshotsMayDiffer?: boolean },
): Subject {
  const liveReads: (() => Promise<unknown>)[] = [];
  return {
    async apply(from, to, batch = to - from) {
      for (const read of liveReads.splice(0)) await read();
      const results: R[] = [];
      for (let at = from; at < to; at += batch)
        results.push(...(await machine.apply(entries.slice(at, Math.min(at + batch, to)))));
      return results;
    },
    async state() {
      // Take the snapshot before the queries. If a query wrongly modifies the state, the next call of `state` then gets
      // a different snapshot, which reveals the bug.
      const snapshot =
        snapshotsMayDiffer === true ? null : Buffer.concat(await collect(machine.snapshot())).toString("hex");
      const answers: A[] = [];
      for (const query of queries) {
        assert.ok(machine.query !== undefined, "the fixture has queries, but the machine has no query method");
        answers.push(await machine.query(query));
      }
      return { snapshot, answers };
    },
    beginSnapshot() {
      const chunks = begun(machine.snapshot());
      let reading: Promise<Uint8Array[]> | undefined;
      const read = (): Promise<Uint8Array[]> => (reading ??= collect(chunks));
      if (machine.copiesState !== true) liveReads.push(read);
      return read;
    },
    restore: (chunks) => machine.restore(streamOf(chunks)),
  };
}

/** Reads all chunks and copies each one, as rxraft's storages do, because a machine is allowed to reuse its buffer. */
export async function collect(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array[]> {
  const copies: Uint8Array[] = [];
  for await (const chunk of chunks) copies.push(new Uint8Array(chunk));
  return copies;
}

export async function* streamOf(chunks: readonly Uint8Array[]): AsyncIterable<Uint8Array> {
  for (const chunk of chunks) yield await Promise.resolve(chunk);
}

export function same(actual: unknown, expected: unknown, what: string): void {
  assert.deepEqual(actual, expected, `${what} must be the same`);
}
