import assert from "node:assert/strict";
import type { StateMachine } from "../base/ports.js";
import { entriesOf, type MachineCase, same, SHARED_CASES, type Subject, subjectOf } from "./machine-cases.js";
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
  const entries = entriesOf(fixture.commands, (place) => place + 1);
  const canTellApart = fixture.snapshotsMayDiffer !== true || (fixture.queries?.length ?? 0) > 0;
  assert.ok(canTellApart, "snapshotsMayDiffer is true, so the fixture needs queries");
  const fresh = async (): Promise<MemorySubject> => {
    const machine = fixture.create();
    await machine.reset(); // as a node does before the first use
    return {
      ...subjectOf(machine, entries, fixture),
      applyNothing: async () => [...(await machine.apply([]))],
      reset: async () => await machine.reset(),
    };
  };
  return [...SHARED_CASES, ...CASES].map(([name, check]) => ({
    name,
    run: () => check({ size: entries.length, fresh }),
  }));
}

interface MemorySubject extends Subject {
  applyNothing(): Promise<unknown[]>;
  reset(): Promise<void>;
}

/** What a node never asks of a machine on disk. */
const CASES: readonly MachineCase<MemorySubject>[] = [
  [
    "an empty batch gives no results",
    async (bench) => {
      const machine = await bench.fresh();
      await machine.apply(0, bench.size);
      assert.equal((await machine.applyNothing()).length, 0);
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
