import assert from "node:assert/strict";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { DiskMachine } from "../base/disk-machine.js";
import type { Committed } from "../base/ports.js";
import type { LogIndex } from "../core/entry.js";
import {
  entriesOf,
  type MachineBench,
  type MachineCase,
  same,
  SHARED_CASES,
  streamOf,
  type Subject,
  subjectOf,
} from "./machine-cases.js";
import type { ComplianceCase } from "./storage-fixture.js";

/** The machine under test, with commands and queries for it. */
export interface DiskMachineFixture<C, R, Q, A> {
  /**
   * Makes a machine that keeps all its files in `directory`, and doesn't open it. The suite creates the directory, may
   * pass it again or pass a copy of it, and deletes it at the end of the case.
   */
  create(directory: string): DiskMachine<C, R, Q, A>;
  /** At least four commands that use every feature of the machine. Their indexes have gaps. */
  readonly commands: readonly C[];
  /**
   * Queries that reveal the whole state: if two states differ, at least one answer must differ. They are also asked of
   * an empty database.
   */
  readonly queries: readonly Q[];
}

/**
 * Tests that a machine keeps the contract of `DiskMachine`: what `stateMachineSuite` tests, and that state, mark and
 * results survive a restart, a crash and a failed restore together. Returns cases for any test runner.
 *
 * The suite imitates the crash of a process by copying the directory of an open machine. It can't cut the power, so it
 * can't prove that `sync` reaches the disk.
 *
 * @throws {AssertionError} when the fixture has fewer than four commands, or no query.
 * @example
 * const cases = diskMachineSuite({ create: (directory) => new Ledger(directory), commands, queries });
 * for (const { name, run } of cases) test(name, run);
 */
export function diskMachineSuite<C, R, Q, A>(fixture: DiskMachineFixture<C, R, Q, A>): readonly ComplianceCase[] {
  const entries = entriesOf(fixture.commands, indexAt);
  assert.ok(fixture.queries.length > 0, "the suite compares databases by queries, so the fixture needs at least one");
  return [...SHARED_CASES, ...CASES].map(([name, check]) => ({
    name,
    async run() {
      const bench = new Databases(fixture, entries, await mkdtemp(join(tmpdir(), "rxraft-machine-")));
      try {
        await check(bench);
      } finally {
        await bench.dispose();
      }
    },
  }));
}

/** A real log has other entries between the commands, and after a recovery its indexes need more than 32 bits. */
function indexAt(place: number): LogIndex {
  return 2 ** 47 + 2 * place;
}

/** The mark of the state after `count` commands. */
function markAfter(count: number): string {
  return `after ${count} commands`;
}

const SYNCED = "synced";
const RESTORED = "restored";

interface DiskSubject extends Subject {
  readonly machine: Pick<DiskMachine<never, unknown>, "results" | "sync" | "snapshot" | "restore">;
  /** What `open` has returned. */
  readonly mark: string | null;
  /** Closes the machine, and opens a new one in the same directory. */
  reopen(): Promise<DiskSubject>;
  /** Closes the machine, and opens the same object again. */
  closeAndOpen(): Promise<DiskSubject>;
  /** Opens a new machine on a copy of the files as they are now. This machine goes on. */
  crash(): Promise<DiskSubject>;
}

const CASES: readonly MachineCase<DiskSubject>[] = [
  [
    "a new database has no mark",
    async (bench) => {
      const database = await bench.fresh();
      assert.deepEqual([database.mark, (await database.reopen()).mark], [null, null]);
    },
  ],
  [
    "a database that is reopened after each command keeps its state and its mark",
    async (bench) => {
      const expected = await bench.fresh();
      let database = await bench.fresh();
      for (let place = 0; place < bench.size; place += 1) {
        same(await database.apply(place, place + 1), await expected.apply(place, place + 1), `result ${place}`);
        database = await (place % 2 === 0 ? database.reopen() : database.closeAndOpen());
        same(database.mark, markAfter(place + 1), "mark");
        same(await database.state(), await expected.state(), `state after ${place + 1} commands`);
      }
    },
  ],
  [
    "sync stores its mark, even before the first command",
    async (bench) => {
      for (const count of [0, bench.size]) {
        const database = await bench.fresh();
        await database.apply(0, count);
        await database.machine.sync(SYNCED, 0);
        await expectOneOf(bench, await database.crash(), [[SYNCED, count]]);
      }
    },
  ],
  [
    "a crash loses only commands since the last sync, and the mark says which",
    async (bench) => {
      const database = await bench.fresh();
      await database.apply(0, 1);
      await database.machine.sync(SYNCED, 0);
      const allowed: Outcome[] = [[SYNCED, 1]];
      for (let count = 2; count <= bench.size; count += 1) {
        await database.apply(count - 1, count);
        allowed.push([markAfter(count), count]);
        await expectOneOf(bench, await database.crash(), allowed);
      }
    },
  ],
  [
    "results, if the machine has that method, are kept until sync lets them go",
    async (bench) => {
      let database = await bench.fresh();
      if (database.machine.results === undefined) return;
      const results = await database.apply(0, bench.size, 2);
      const indexes = results.map((_, place) => indexAt(place));
      for (let from = 0; from < bench.size; from += 1) {
        database = await database.reopen();
        same(await database.machine.results?.(indexes.slice(from)), results.slice(from), `results from ${from} on`);
        same(await database.machine.results?.(indexes.slice(-1)), results.slice(-1), "last result");
        await database.machine.sync(SYNCED, indexAt(from + 1) - 1);
      }
    },
  ],
  [
    "a sync does not change a snapshot that has been taken",
    async (bench) => {
      const middle = bench.size >> 1;
      const [database, restored] = [await bench.fresh(), await bench.fresh()];
      await database.apply(0, middle);
      const expected = await database.state();
      const read = database.beginSnapshot();
      await database.machine.sync(SYNCED, 0); // unlike `apply`, it never waits for a snapshot
      await database.apply(middle, bench.size);
      await database.machine.sync(SYNCED, indexAt(bench.size));
      await expectOneOf(bench, await database.crash(), [[SYNCED, bench.size]]);
      await restored.restore(await read());
      same(await restored.state(), expected, "state in the snapshot");
    },
  ],
  [
    "a snapshot that is not read to its end does not hinder the next one",
    async (bench) => {
      const [database, restored] = [await bench.fresh(), await bench.fresh()];
      await database.apply(0, 1);
      for await (const _ of database.machine.snapshot()) break;
      await database.apply(1, bench.size);
      await restored.restore(await database.beginSnapshot()());
      same(await restored.state(), await database.state(), "state in the second snapshot");
    },
  ],
  [
    "a restore stores the mark that it is given",
    async (bench) => {
      const { target, chunks } = await beforeRestore(bench);
      await target.restore(chunks);
      await expectOneOf(bench, await target.reopen(), [[RESTORED, bench.size]]);
    },
  ],
  [
    "a restore whose stream fails rejects, and leaves the old state or none",
    async (bench) => {
      for (const count of [0, 1, 2]) {
        const { target, chunks } = await beforeRestore(bench);
        const failing = async function* (): AsyncIterable<Uint8Array> {
          yield* streamOf(chunks.slice(0, count));
          throw new Error("the snapshot is damaged");
        };
        await assert.rejects(target.machine.restore(failing(), RESTORED), "restore must reject if its stream throws");
        const reopened = await target.reopen();
        await expectOneOf(bench, reopened, OLD_OR_NONE);
        await reopened.restore(chunks);
        await expectOneOf(bench, await reopened.reopen(), [[RESTORED, bench.size]]);
      }
    },
  ],
  [
    "a crash during a restore leaves the old state, none, or the new one",
    async (bench) => {
      const { target, chunks } = await beforeRestore(bench);
      const survivors: DiskSubject[] = [];
      const crashing = async function* (): AsyncIterable<Uint8Array> {
        for (const chunk of chunks) {
          yield chunk;
          survivors.push(await target.crash());
        }
      };
      await target.machine.restore(crashing(), RESTORED);
      for (const survivor of [...survivors, await target.crash()]) {
        await expectOneOf(bench, survivor, [...OLD_OR_NONE, [RESTORED, bench.size]]);
        await survivor.restore(chunks);
        await expectOneOf(bench, await survivor.reopen(), [[RESTORED, bench.size]]);
      }
    },
  ],
];

/** A mark, and the number of commands that the state with this mark includes. */
type Outcome = readonly [string | null, number];

const OLD_OR_NONE: readonly Outcome[] = [
  [SYNCED, 1],
  [null, 0],
];

/** A database that has synced the first command, and a snapshot of all commands in two chunks. */
async function beforeRestore(bench: MachineBench<DiskSubject>): Promise<{ target: DiskSubject; chunks: Uint8Array[] }> {
  const [source, target] = [await bench.fresh(), await bench.fresh()];
  await source.apply(0, bench.size);
  await target.apply(0, 1);
  await target.machine.sync(SYNCED, 0);
  const bytes = Buffer.concat(await source.beginSnapshot()());
  return { target, chunks: [bytes.subarray(0, bytes.length >> 1), bytes.subarray(bytes.length >> 1)] };
}

/** Checks that a database which has just been opened has an allowed mark, and the state that belongs to it. */
async function expectOneOf(
  bench: MachineBench<DiskSubject>,
  database: DiskSubject,
  allowed: readonly Outcome[],
): Promise<void> {
  const [found, marks] = [database.mark, allowed.map(([mark]) => mark)].map((value) => JSON.stringify(value));
  const outcome = allowed.find(([mark]) => mark === database.mark);
  assert.ok(outcome !== undefined, `the database has the mark ${found}, but must have one of ${marks}`);
  const expected = await bench.fresh();
  await expected.apply(0, outcome[1]);
  same(await database.state(), await expected.state(), `state with the mark ${found} and after ${outcome[1]} commands`);
}

/** The machines of one case, and their directories. */
class Databases<C, R, Q, A> implements MachineBench<DiskSubject> {
  private readonly opened = new Set<DiskMachine<C, R, Q, A>>();

  constructor(
    private readonly fixture: DiskMachineFixture<C, R, Q, A>,
    private readonly entries: readonly Committed<C>[],
    private readonly root: string,
  ) {}

  get size(): number {
    return this.entries.length;
  }

  async fresh(): Promise<DiskSubject> {
    return await this.open(await this.newDirectory());
  }

  async dispose(): Promise<void> {
    try {
      for (const machine of this.opened) await machine.close();
    } finally {
      await rm(this.root, { recursive: true, force: true });
    }
  }

  private async open(directory: string, machine = this.fixture.create(directory)): Promise<DiskSubject> {
    const mark = await machine.open();
    this.opened.add(machine);
    const closeThenOpen = async (next?: typeof machine): Promise<DiskSubject> => {
      this.opened.delete(machine);
      await machine.close();
      return await this.open(directory, next);
    };
    return {
      ...this.subjectOf(machine),
      machine,
      mark,
      reopen: () => closeThenOpen(),
      closeAndOpen: () => closeThenOpen(machine),
      crash: async () => {
        const copy = await this.newDirectory();
        await cp(directory, copy, { recursive: true });
        return await this.open(copy);
      },
    };
  }

  /** Supplies the marks. Snapshots may contain them, so only the queries can tell whether two states are equal. */
  private subjectOf(machine: DiskMachine<C, R, Q, A>): Subject {
    const marked = {
      apply: (batch: readonly Committed<C>[]) =>
        machine.apply(batch, markAfter(1 + this.entries.findIndex((entry) => entry === batch.at(-1)))),
      restore: (chunks: AsyncIterable<Uint8Array>) => machine.restore(chunks, RESTORED),
      snapshot: () => machine.snapshot(),
      copiesState: machine.copiesState,
      ...(machine.query === undefined ? {} : { query: machine.query.bind(machine) }),
    };
    return subjectOf(marked, this.entries, { queries: this.fixture.queries, snapshotsMayDiffer: true });
  }

  private newDirectory(): Promise<string> {
    return mkdtemp(join(this.root, "state-"));
  }
}
